"""`LightClient` gets one key ten times a second at the etcd port, and records the latency."""

import statistics
import threading
import time

import grpc

from tests.raftd.etcd.clients import Grpc, url_of


class LightClient(threading.Thread):
    """It has the same address and rights as the etcd clients of the load."""

    def __init__(self, node):
        super().__init__(daemon=True)
        self._url, self._is_over = url_of(node), threading.Event()
        self._latencies_ms, self._errors = [], 0

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self._is_over.set()
        self.join()

    def run(self):
        with Grpc(self._url) as client:
            while not self._is_over.wait(0.1):
                began = time.monotonic()
                try:
                    client.begin("Range", timeout=5, key=b"light").result()
                except grpc.RpcError:
                    self._errors += 1
                # A slow call also stands for those that were due in the meantime.
                took_ms = round((time.monotonic() - began) * 1000)
                self._latencies_ms += range(took_ms, -1, -100)

    def __str__(self):
        text = f"{statistics.median(self._latencies_ms):.0f}, {max(self._latencies_ms)} ms"
        return f"{text}, {self._errors} failed" if self._errors else text

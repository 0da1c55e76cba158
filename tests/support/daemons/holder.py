"""`Holder`: holds a lock at a real node as an agent does, and records the renewals of its lease."""

import base64
import json
import socket
import threading
import time
from contextlib import suppress

from tests.support.waiting import wait_until

TTL_MS = 2400
RESERVE_S = 0.16
"""The agent of an address gives up this long before the lease expires."""


def now():
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class Holder:
    """Resumes its session after a restart of the node, and takes a new lease if it loses one."""

    def __init__(self, path, lock, ttl_ms=TTL_MS):
        self._path = str(path)
        self._wanted = {"lock": base64.b64encode(lock.encode()).decode(), "keep": True}
        self._ttl_ms = ttl_ms
        self._lease = self._renewed = self._until = self._token = None
        self._is_closed = False
        self.losses = 0
        self.longest_gap_s = 0.0
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()
        wait_until(lambda: self._token, f"{lock} is held")

    def close(self):
        self._is_closed = True
        self._thread.join()

    def _run(self):
        while not self._is_closed:
            with suppress(OSError), socket.socket(socket.AF_UNIX) as connection:
                connection.settimeout(0.1)
                connection.connect(self._path)
                self._follow(connection)
            self._check()
            time.sleep(0.05)

    def _follow(self, connection):
        which = {"resume": self._lease} if self._lease else {"ttl_ms": self._ttl_ms}
        call = {"method": "io.raftd.Leases.Session", "parameters": self._wanted | which}
        connection.sendall(json.dumps(call | {"more": True}).encode() + b"\0")
        data = b""
        while not self._is_closed:
            with suppress(TimeoutError):
                data += connection.recv(1 << 16) or b'{"error": "closed"}\0'
            self._check()
            *replies, data = data.split(b"\0")
            for reply in map(json.loads, replies):
                if "error" in reply:
                    if "Lost" in reply["error"]:
                        self._lease = None
                        self._lose()
                    return
                self._take(reply["parameters"])

    def _take(self, state):
        self._lease, self._token = state["lease"], state.get("token")
        if (until := state["until_ms"] / 1000 - RESERVE_S) > (self._until or now()):
            self._renewed, self._until = now(), until

    def _check(self):
        if self._renewed:
            self.longest_gap_s = max(self.longest_gap_s, now() - self._renewed)
        if self._until and now() > self._until:
            self._lose()

    def _lose(self):
        self.losses += self._until is not None
        self._until = None

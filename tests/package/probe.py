"""`Probe`: a client of a floating address on `Hosts`, which also sees who has the address."""

import socket
import threading
import time
from contextlib import suppress

from tests.package.machine import DEADLINE_S, Failed

ADDRESS = "192.0.2.10"
PAUSE_S = 0.02
TIMEOUT_S = 0.05


class Probe:
    """Asks port 80 again and again until the end of its `with` block. `answers` has the time of
    each answer, `turns` each change of who has the address, and `doubles` the times of two."""

    def __init__(self, hosts):
        self.answers = []
        self.turns = []
        self.doubles = []
        self._hosts = hosts
        self._is_over = threading.Event()
        self._threads = [threading.Thread(target=each) for each in (self._ask, self._watch)]

    def __enter__(self):
        self._hosts.add_client()
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_):
        self._is_over.set()
        for thread in self._threads:
            thread.join()

    def holder(self):
        """Wait until one host has had the address for three seconds, and answers."""
        for _ in range(int(DEADLINE_S / 3)):
            count = len(self.turns)
            time.sleep(3)
            if len(self.turns) == count and len(self.turns[-1]) == 1:
                self.answer_after(time.monotonic())
                return self.turns[-1][0]
        raise Failed(f"the address does not stay on one host: {self.turns[-9:]}")

    def answer_after(self, moment):
        """Wait for an answer after `moment`."""
        while not self.answers or self.answers[-1] <= moment:
            if time.monotonic() > moment + DEADLINE_S:
                raise Failed(f"{ADDRESS} does not answer")
            time.sleep(PAUSE_S)

    def _ask(self):
        self._hosts.become_client()
        while not self._is_over.wait(PAUSE_S):
            with suppress(OSError), socket.create_connection((ADDRESS, 80), TIMEOUT_S) as server:
                server.sendall(b"HEAD / HTTP/1.0\r\n\r\n")
                if b" 200 " in server.recv(1000):
                    self.answers.append(time.monotonic())

    def _watch(self):
        while not self._is_over.wait(PAUSE_S):
            holders = [node for node in self._hosts if self._has_address(node)]
            if len(holders) > 1 and self._has_address(holders[0]):  # it has not just moved
                self.doubles.append(time.monotonic())
            if self.turns[-1:] != [holders]:
                self.turns.append(holders)

    def _has_address(self, node):
        with suppress(OSError):  # the host is off
            routes = self._hosts[node].process_directory() / "net/fib_trie"
            return f" {ADDRESS}\n" in routes.read_text()
        return False

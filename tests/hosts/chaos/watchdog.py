"""`Watchdog`: a stand-in for a host's device, because a container must never open a real one.

It is a FIFO in the host, with the kernel's protocol: each byte arms it and feeds it, and `V` as the
last byte disarms it.
"""

from __future__ import annotations

import math
import os
import time
from contextlib import suppress

from tests.hosts.chaos.shapes import WATCHDOG
from tests.hosts.package.machine import Machine

TIMEOUT_S = 5


class Watchdog:
    def __init__(self, host: Machine) -> None:
        self._host = host
        self._fifo: int | None = None
        self._deadline = math.inf

    def has_expired(self) -> bool:
        """Call this several times a second."""
        now = time.monotonic()
        if self._fifo is not None:
            with suppress(BlockingIOError):
                is_disarmed = os.read(self._fifo, 65536).endswith(b"V")
                self._deadline = math.inf if is_disarmed else now + TIMEOUT_S
        if self._deadline == math.inf:  # one that a shutdown has left armed expires all the same
            self._open_that_of_this_boot()
        return now > self._deadline

    def _open_that_of_this_boot(self) -> None:
        path = self._host.process_directory() / "root/dev" / WATCHDOG
        with suppress(OSError):  # the host is off
            if self._fifo is None or not os.path.samestat(os.fstat(self._fifo), path.stat()):
                self.lose_power()
                self._fifo = os.open(path, os.O_RDWR | os.O_NONBLOCK)

    def lose_power(self) -> None:
        if self._fifo is not None:
            os.close(self._fifo)
        self._fifo, self._deadline = None, math.inf

"""`Pauses` detects that this process was frozen, from a timer that fires late."""

from __future__ import annotations

import math
from collections import deque

import trio

from raftd.scheduler.scheduler import Scheduler


class Pauses:
    """Records pauses of at least 60% of `timeout`, the shortest election timeout."""

    def __init__(self, scheduler: Scheduler, timeout: float) -> None:
        self._scheduler = scheduler
        self._timeout = timeout
        self._due = math.inf
        self._found: deque[tuple[float, float]] = deque(maxlen=8)
        """The end time and the length of each recent pause, in seconds."""

    def watch(self) -> None:
        """Start the timer."""
        self._poll()
        self._due = trio.current_time() + self._timeout / 4
        self._scheduler.between(self._due - self._timeout / 9, self._due, self.watch)

    def longest_ms(self, since: float) -> int:
        """Return the longest pause that ended after `since` or just before it, or 0 if none did."""
        self._poll()  # after a pause, messages can be handled before the timer
        lengths = [length for end, length in self._found if end >= since - self._timeout]
        return round(max(lengths, default=0) * 1000)

    def _poll(self) -> None:
        now = trio.current_time()
        if now - self._due >= 0.6 * self._timeout:
            self._found.append((now, now - self._due))

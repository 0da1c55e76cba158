"""`Pauses`: notices from a late timer that this process did not run."""

from __future__ import annotations

import math
from collections import deque

import trio

from raftd.scheduler.scheduler import Scheduler


class Pauses:
    """Only pauses count that come near `timeout`, the shortest election timeout."""

    def __init__(self, scheduler: Scheduler, timeout: float) -> None:
        self._scheduler = scheduler
        self._timeout = timeout
        self._due = math.inf
        self._found: deque[tuple[float, float]] = deque(maxlen=8)
        """End and length."""

    def watch(self) -> None:
        """Start the timer."""
        self._look()
        self._due = trio.current_time() + self._timeout / 4
        self._scheduler.at(self._due, self.watch)

    def longest_ms(self, since: float) -> int:
        """Of the pauses that ended after `since` or just before it; 0 if there was none."""
        self._look()  # after a pause, messages can be handled before the timer
        lengths = [length for end, length in self._found if end >= since - self._timeout]
        return round(max(lengths, default=0) * 1000)

    def _look(self) -> None:
        now = trio.current_time()
        if now - self._due >= 0.6 * self._timeout:
            self._found.append((now, now - self._due))

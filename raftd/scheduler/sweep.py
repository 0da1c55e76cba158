"""`Sweep`: times out waiting calls with one periodic check of all of them.

A timer for each call would cost more than a tenth of the call.
"""

from __future__ import annotations

from collections.abc import Callable

import trio

from raftd.scheduler.scheduler import Scheduler

INTERVAL = 0.05
"""Seconds between two checks. A call may time out this much too late."""


class Sweep:
    """Calls `scan(now)` periodically. It fails overdue calls, and returns whether any remain."""

    def __init__(self, scheduler: Scheduler, scan: Callable[[float], bool]) -> None:
        self._scheduler = scheduler
        self._scan = scan
        self._is_due = False

    def watch(self) -> None:
        """Schedule a check, unless one is pending. Call this whenever a call starts to wait."""
        if not self._is_due:
            self._is_due = True
            self._scheduler.at(trio.current_time() + INTERVAL, self._sweep)

    def _sweep(self) -> None:
        self._is_due = False
        if self._scan(trio.current_time()):
            self.watch()

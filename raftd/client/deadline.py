"""`Deadline`: the time at which a client stops waiting for the daemon."""

from __future__ import annotations

import time

from raftd.client.errors import TimedOut


class Deadline:
    """A deadline `timeout` seconds from now, or none if `timeout` is None.

    `path` (the daemon's socket) and `missing` (what the client waits for) appear in TimedOut.
    """

    def __init__(self, path: str, timeout: float | None, missing: str = "response") -> None:
        self._path = path
        self._timeout = timeout
        self._missing = missing
        self._at = None if timeout is None else time.monotonic() + timeout

    def left(self) -> float | None:
        """Return the remaining seconds (more than 0), or None without a limit. Raises TimedOut."""
        if self._at is None:
            return None
        left = self._at - time.monotonic()
        if left <= 0:
            raise self.passed()
        return left

    def limit(self, seconds: float) -> float:
        """Return `seconds`, or the remaining time if that is shorter. Raises TimedOut."""
        return min(self.left() or seconds, seconds)

    def is_within(self, seconds: float) -> bool:
        return self._at is not None and self._at <= time.monotonic() + seconds

    def passed(self) -> TimedOut:
        return TimedOut(self._path, self._timeout or 0.0, self._missing)

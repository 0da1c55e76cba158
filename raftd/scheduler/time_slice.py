"""`TimeSlice` limits how long one kind of work for clients may keep the event loop busy.

The cost of a call cannot be known in advance, and it multiplies on a busy host. Code that serves a
queue therefore stops when its slice is over, and continues with `Scheduler.next`. Renewals and
heartbeats run in between. In virtual time a slice never ends, so the queues also limit a count.
"""

from __future__ import annotations

from collections.abc import Iterator

import trio

SECONDS = 0.01


class TimeSlice:
    """Begins when it is created."""

    __slots__ = ("_end", "_now")

    def __init__(self, seconds: float = SECONDS) -> None:
        self._now = trio.lowlevel.current_clock().current_time  # saves two calls in each check
        self._end = self._now() + seconds

    def is_over(self) -> bool:
        return self._now() > self._end

    def steps(self, most: int) -> Iterator[None]:
        """Yield once, and then up to `most` times in all, until the slice is over."""
        for _ in range(most):
            yield
            if self.is_over():
                return

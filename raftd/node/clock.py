"""`Clock`: the time of day as a majority of the voters has it, so that one wrong date does no harm.

Only a leader needs it, for the time in new entries and for what expires. raftd.node.admin.clocks
asks the voters. Their times are kept as offsets from the monotonic clock, which does not jump.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

import trio

TOLERANCE = 5.0
"""Seconds by which clocks may differ and still agree."""


class Clock:
    """Times are in seconds since 1970. `own` is this host's wall clock."""

    def __init__(self, own: Callable[[], float]) -> None:
        self._own = own
        self._agreed: float | None = None
        """The offset of a majority that agrees, if this host's clock does not."""
        self._reached: float | None = None

    def now(self) -> float:
        """This host's time, unless a majority agrees on another."""
        return self._own() if self._agreed is None else trio.current_time() + self._agreed

    def reached(self) -> float | None:
        """The latest time that a majority's clocks have reached; None if that is not known."""
        return None if self._reached is None else trio.current_time() + self._reached

    def compare(self, offsets: Iterable[float], quorum: int) -> None:
        """`offsets` are those of the voters that have answered."""
        found = sorted(offsets)
        self._reached = found[-quorum] if len(found) >= quorum else None
        own = self._own() - trio.current_time()
        for earliest, latest in zip(found, found[quorum - 1 :], strict=False):
            if latest - earliest <= TOLERANCE:
                agrees = earliest - TOLERANCE <= own <= latest + TOLERANCE
                self._agreed = None if agrees else earliest
                return

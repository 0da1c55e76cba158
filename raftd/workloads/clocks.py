"""The rule for the majority's time, which keeps one wrong clock from deciding anything.

`majority_bounds` is the rule. `agreed_ms` applies it to the clocks in one status, for raftctl and
for findings. raftd.node.clock applies it to the voters' clocks, and remembers the result.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple


class Bounds(NamedTuple):
    """The correct time is in this interval, unless half of all clocks or more are wrong."""

    earliest: float
    """The latest time that a majority's clocks have reached."""
    latest: float
    """The earliest time that a majority's clocks have not passed."""

    def nearest(self, time: float) -> float:
        """Return `time` if it is in the interval, and otherwise the nearer end."""
        return min(max(time, self.earliest), self.latest)


def majority_bounds(times: Iterable[float], clocks: int) -> Bounds | None:
    """Return the bounds that the known `times` give, out of `clocks` clocks in total.

    Returns None if fewer than a majority are known. If all are known, this is their median.
    """
    known, majority = sorted(times), clocks // 2 + 1
    return Bounds(known[-majority], known[majority - 1]) if len(known) >= majority else None


def agreed_ms(own_ms: int, ahead_ms: Iterable[int | None]) -> int:
    """Return the time by a majority of the known clocks, as near to this host's as they allow.

    `ahead_ms` has how far each member's clock is ahead of this host's, or None if that is unknown.
    """
    known = [each for each in ahead_ms if each is not None]
    bounds = majority_bounds(known, len(known))
    return own_ms if bounds is None else own_ms + int(bounds.nearest(0))

"""`Clock`: wall-clock time by a majority of the voters, so that one wrong date does no harm.

Whatever a node decides for the cluster by wall-clock time uses this clock: the time in new entries,
the age of the history, join tokens and login tokens. raftd.workloads.clocks has the rule, and
raftd.node.admin.clocks asks the voters. Their times are kept as offsets from the monotonic clock,
which does not jump.
"""

from __future__ import annotations

import math
from collections.abc import Callable

import trio

from raftd.scheduler.raw_clock import monotonic_time
from raftd.workloads.clocks import Bounds

TOLERANCE = 5.0
"""Seconds by which clocks may differ and still agree."""
INTERVAL = 10.0
"""Seconds after which a comparison is out of date."""


def is_agreement(bounds: Bounds | None) -> bool:
    """Return whether the bounds are so close together that more clocks would add nothing."""
    return bounds is not None and bounds.latest - bounds.earliest <= TOLERANCE


class Clock:
    """Times are in seconds since 1970. `own` is this host's wall clock.

    The leader compares the clocks regularly. Other nodes call raftd.node.admin.clocks.refresh
    before they rely on the time. Until a majority has responded once, `own` is all that is known.
    """

    def __init__(self, own: Callable[[], float]) -> None:
        self._own = own
        self._offsets: Bounds | None = None
        """The majority's time minus the monotonic time."""
        self._own_offset = math.inf
        """The same for `own`, at the last comparison."""
        self._current_until = -math.inf
        self.comparing = trio.Lock()
        """Held while the voters are polled, so that concurrent callers share one comparison."""
        self.compared_at = -math.inf
        """The monotonic time at which the last comparison ended, with or without a majority."""

    def now(self) -> float:
        """Return this host's time, unless a majority's clocks contradict it."""
        own, offsets = self._own(), self._offsets
        if offsets is None:
            return own
        monotonic = monotonic_time()
        if offsets.earliest - TOLERANCE <= own - monotonic <= offsets.latest + TOLERANCE:
            return own
        return monotonic + offsets.nearest(own - monotonic)

    def reached(self) -> float | None:
        """Return the latest time that a majority's clocks have reached, or None if unknown."""
        return None if self._offsets is None else monotonic_time() + self._offsets.earliest

    def bounds(self) -> Bounds:
        """Return the earliest and the latest time that it can be now."""
        if self._offsets is None:
            return Bounds(own := self._own(), own)
        monotonic = monotonic_time()
        return Bounds(monotonic + self._offsets.earliest, monotonic + self._offsets.latest)

    @property
    def has_jumped(self) -> bool:
        """Whether this host's clock was set, or the host was suspended, since the comparison."""
        return abs(self._own() - monotonic_time() - self._own_offset) > TOLERANCE

    @property
    def is_current(self) -> bool:
        """Whether a majority has responded recently, and this host's clock has not jumped since."""
        return monotonic_time() < self._current_until and not self.has_jumped

    def update(self, offsets: Bounds | None) -> None:
        """Record the result of a comparison. `offsets` is None if no majority has responded.

        If the voters that responded disagree, an earlier result can still show which of them is
        right. It is kept as far as it is consistent with the new one.
        """
        self.compared_at = now = monotonic_time()
        self._own_offset = self._own() - now
        self._current_until = -math.inf if offsets is None else now + INTERVAL
        if offsets is None:
            return
        if (old := self._offsets) is not None and not is_agreement(offsets):
            earliest, latest = max(old.earliest, offsets.earliest), min(old.latest, offsets.latest)
            if earliest <= latest + TOLERANCE:
                offsets = Bounds(offsets.nearest(old.earliest), offsets.nearest(old.latest))
        self._offsets = offsets

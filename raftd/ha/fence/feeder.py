"""The watchdog daemon's logic: feed the watchdog only while every fenced set has time left.

`WatchdogFeeder.turn` must be called frequently.

Another host can get a set's lock at `until`. If the set has not stopped, this host must be reset
before `until`, but not more than GRACE_S before it: the agents count on that time.

A device resets the host between one and two timeouts after its last feed. Most need one timeout.
Intel's iTCO needs one or two, depending on the firmware, and its driver cannot tell which.

    seconds before `until`
    12        the daemon shortens the timeout from 5 s to 3 s
    10        the agent kills the set
    8         the daemon stops feeding (at 9 or 10 if the device accepts only 4 s or 5 s)
    5 to 2    the device resets the host
    1         the daemon resets the host itself, as a last resort

With a fixed timeout, the daemon would have to stop feeding so early that the device would reset
even hosts that stop their sets in time.

The daemon may be delayed between reading the clock and feeding. The timer is running, so the feed
comes before the timer expires, or never. With a device that needs one timeout, the reset therefore
comes before `until`, however slow the daemon is. With a device that needs two, a delayed feed can
last beyond `until`. The feed that the kernel adds when a daemon is killed can also last that long.
In both cases a daemon runs afterwards, and resets the host itself.

Any number of agents and daemons can be killed and replaced.
"""

from __future__ import annotations

import math
from collections.abc import Callable

from raftd.ha.fence.device import TIMEOUT_S, Device
from raftd.ha.fence.files import READY, STOPPING, WatchdogFiles

TURN_S = 0.25
GRACE_S = 5
"""A set causes no reset if it stops at least this long, plus one turn, before `until`."""
_FULL_TIMEOUT_S = 2 * TIMEOUT_S + 2
"""With less time left, the daemon uses the device's shortest timeout."""
_LAST_RESORT_S = 1
"""With less time left, the device has failed to reset the host."""


class WatchdogFeeder:
    def __init__(self, device: Device, files: WatchdogFiles, now: Callable[[], float]) -> None:
        self._device = device
        self._files = files
        self._now = now
        self.published = b""
        """The state last published to the agents: READY, STOPPING, or empty."""
        self.late: frozenset[str] = frozenset()
        """The sets that had not stopped at the last turn, although their kill time had passed."""

    def turn(self, *, must_end: bool) -> bool:
        """Check the deadlines, and feed the watchdog if that is safe.

        Return False after disarming the watchdog, which happens if `must_end` is set and no fenced
        set is left. Raises UnusableWatchdog, OSError, ValueError."""
        # This comes first, so that no agent begins to fence a set after the files were read.
        if must_end:
            self._publish_state(STOPPING)
        deadlines = self._files.deadlines()
        now = self._now()
        left_s = min(deadlines.values(), default=math.inf) - now
        # The last resort applies only to a set that was already late in the previous turn. Two
        # turns must agree, because one may have read a file while it was being written.
        if any(deadlines.get(name, math.inf) - now < _LAST_RESORT_S for name in self.late):
            self._device.reset_host()
        late_before = now + GRACE_S + TIMEOUT_S
        self.late = frozenset(name for name, until in deadlines.items() if until < late_before)
        shortest_s = self._device.shortest_s
        # Opening the device also feeds it, so a new daemon opens it only here, in its first `feed`.
        if left_s >= GRACE_S + shortest_s:
            self._device.feed(TIMEOUT_S if left_s >= _FULL_TIMEOUT_S else shortest_s)
        if self.late:
            return True
        if not must_end:
            self._publish_state(READY)
        elif not deadlines:
            self._device.disarm()
            return False
        return True

    def _publish_state(self, word: bytes) -> None:
        if word != self.published:
            self._files.publish_state(word)
            self.published = word

"""`Keeper`: feeds the watchdog only while every fenced set has time left. Call `turn` often.

The watchdog resets the host W seconds after the last feed. The keeper feeds if now + 2W <= `until`
for all sets. It may be delayed between that check and the feed. But the timer is running, so the
feed comes within W, or the host is reset first. That feed lasts W. So the reset comes before
`until`, however slow the keeper is, and nobody else gets the lock before `until`.

The keeper has no state. Any number of agents and keepers can be killed and replaced.
"""

from __future__ import annotations

from collections.abc import Callable

from raftctl.fence.device import TIMEOUT_S, Device
from raftctl.fence.files import READY, STOPPING, KeeperFiles

TURN_S = 0.25


class Keeper:
    """`late` are the sets because of which the last turn has not fed the watchdog."""

    def __init__(self, device: Device, files: KeeperFiles, now: Callable[[], float]) -> None:
        self._device = device
        self._files = files
        self._now = now
        self.said = b""
        """What the agents have been told."""
        self.late: frozenset[str] = frozenset()

    def turn(self, *, must_end: bool) -> bool:
        """Returns False when it has disarmed the watchdog. Raises Unfit, OSError, ValueError."""
        if must_end:  # first, so that no agent begins to fence after the files were read
            self._say(STOPPING)
        deadlines = self._files.deadlines()
        least = self._now() + 2 * TIMEOUT_S
        self.late = frozenset(name for name, until in deadlines.items() if until < least)
        if self.late:
            return True
        self._device.feed()  # only this opens the device, because opening it feeds it
        if not must_end:
            self._say(READY)
        elif not deadlines:
            self._device.disarm()
            return False
        return True

    def _say(self, word: bytes) -> None:
        if word != self.said:
            self._files.say(word)
            self.said = word

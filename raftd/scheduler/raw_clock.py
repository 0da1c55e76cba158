"""`RawClock`: the clock of the daemon's event loop, on which it measures the age of leases.

A time daemon corrects the time by slewing CLOCK_MONOTONIC and CLOCK_BOOTTIME, by up to 10 %.
CLOCK_MONOTONIC_RAW is never slewed. It stops during a suspend, which only delays an expiry.
"""

from __future__ import annotations

from functools import partial
from time import CLOCK_MONOTONIC_RAW, clock_gettime, monotonic

import trio


class RawClock(trio.abc.Clock):
    # Each client call reads the clock several times, and a method would double the cost of that.
    current_time = staticmethod(partial(clock_gettime, CLOCK_MONOTONIC_RAW))

    def start_clock(self) -> None:
        """Do nothing, because the kernel's clock is already running."""

    def deadline_to_sleep_time(self, deadline: float) -> float:
        """Return the time to sleep. If slewing ends the sleep early, trio sleeps again."""
        return deadline - self.current_time()


def monotonic_time() -> float:
    """Return a monotonic time that keeps pace with the wall clock. The raw clock can drift away
    from the wall clock by seconds a day."""
    is_raw = type(trio.lowlevel.current_clock()) is RawClock
    return monotonic() if is_raw else trio.current_time()

"""`Clock`: the only source of time in this package, which tests replace with a virtual clock."""

from __future__ import annotations

import time


class Clock:
    def now(self) -> float:
        """Return the seconds since boot, including any suspension."""
        return time.clock_gettime(time.CLOCK_BOOTTIME)

    def unix_ms(self) -> int:
        return time.time_ns() // 1_000_000

    def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

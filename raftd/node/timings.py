"""`Timings`: how long things have taken since the node started. Its parts fill it."""

from __future__ import annotations

from bisect import bisect_left

BOUNDS = tuple(0.000125 * 2**power for power in range(18))
"""Seconds, up to 16."""


class Histogram:
    """prometheus_client's takes a lock for each value, and every node would have to import it."""

    __slots__ = ("counts", "sum")

    def __init__(self) -> None:
        self.counts = [0] * (len(BOUNDS) + 1)
        """For each bound, the values up to it and above the one before; then the larger ones."""
        self.sum = 0.0

    def observe(self, seconds: float) -> None:
        self.counts[bisect_left(BOUNDS, seconds)] += 1
        self.sum += seconds


class Timings:
    def __init__(self) -> None:
        self.commit = Histogram()
        self.fsync = Histogram()
        self.loop_delay = Histogram()

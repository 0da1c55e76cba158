"""`Timings`: latency histograms since the node started. Its components record the values."""

from __future__ import annotations

from bisect import bisect_left

BOUNDS = tuple(0.000125 * 2**power for power in range(18))
"""The upper bounds of the buckets in seconds, up to about 16."""


class Histogram:
    """A minimal histogram. The one in prometheus_client takes a lock for each value, and every
    node would have to import that library."""

    __slots__ = ("counts", "sum")

    def __init__(self) -> None:
        self.counts = [0] * (len(BOUNDS) + 1)
        """The number of values in each bucket (not cumulative), then of those above all bounds."""
        self.sum = 0.0

    def observe(self, seconds: float) -> None:
        self.counts[bisect_left(BOUNDS, seconds)] += 1
        self.sum += seconds


class Timings:
    def __init__(self) -> None:
        self.commit = Histogram()
        self.fsync = Histogram()
        self.loop_delay = Histogram()

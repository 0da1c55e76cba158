"""`trends` tells which measurements have not leveled off. No IO.

The first third of a run is the warm-up. A measurement has leveled off if its median in the last
third does not exceed what was usual in the second third. A value that rises and falls, such as the
size of the log, passes this test. A value that keeps rising does not.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from statistics import median, quantiles
from typing import NamedTuple

TOLERANCE = 0.02
"""An allocator or a database may take a little more space long after the warm-up."""


class Trend(NamedTuple):
    earlier_median: float
    earlier_high: float
    """The 90th percentile of the second third."""
    later_median: float

    @property
    def is_growing(self) -> bool:
        return self.later_median > self.earlier_high * (1 + TOLERANCE)


def trends(samples: Sequence[Mapping[str, int]]) -> dict[str, Trend]:
    """Return the trend of each measurement in samples that were taken at regular intervals."""
    third = len(samples) // 3
    by_name = {}
    for name in samples[0]:
        earlier = [sample[name] for sample in samples[third:-third]]
        later = [sample[name] for sample in samples[-third:]]
        high = quantiles(earlier, n=10, method="inclusive")[-1]
        by_name[name] = Trend(median(earlier), high, median(later))
    return by_name

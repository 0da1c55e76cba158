"""Goals for raftd, as ratios to etcd in the same run. `goals(runs)` says whether they are met."""

from __future__ import annotations

import statistics
from collections.abc import Sequence
from operator import attrgetter

import msgspec

from tests.bench.results import Results
from tests.bench.scenarios import GRPC_VALUES

P50_AT_MOST = {
    "1ms-follower-get-1": 0.8,
    "10ms-follower-get-1": 0.6,
    "1ms-follower-put-1": 1.0,
    "10ms-follower-put-1": 0.7,
    "1ms-follower-txn-1": 1.0,
    "10ms-follower-txn-1": 0.7,
    "1ms-follower-watch-1": 1.0,
    "10ms-follower-watch-1": 0.7,
    "1ms-follower-get-8": 0.6,
    "10ms-follower-get-8": 0.35,
    "1ms-follower-put-8": 1.15,
    "10ms-follower-put-8": 0.8,
    "1ms-leader-put-1": 1.4,
    "10ms-leader-put-1": 1.12,
}
THROUGHPUT_AT_LEAST = {"grpc-get-100": 0.9, "grpc-put-100": 1.0, "grpc-txn-100": 0.9}
MEMORY_AT_MOST = 0.6
"""The leader's peak, after the rows of THROUGHPUT_AT_LEAST."""
ROWS = (*P50_AT_MOST, *THROUGHPUT_AT_LEAST)


class Goal(msgspec.Struct, frozen=True):
    """`value` must be at most `limit`, or at least `limit` if `at_most` is false."""

    what: str
    ratios: tuple[float, ...]
    """one for each run that has measured it"""
    limit: float
    at_most: bool = True

    @property
    def value(self) -> float | None:
        return statistics.median(self.ratios) if self.ratios else None

    @property
    def met(self) -> bool | None:
        if self.value is None:
            return None
        return self.value <= self.limit if self.at_most else self.value >= self.limit


def goals(runs: Sequence[Results]) -> list[Goal]:
    return [
        *(
            Goal(f"{row} p50", ratios(runs, row, "p50_ms"), limit)
            for row, limit in P50_AT_MOST.items()
        ),
        *(
            Goal(f"{row} throughput", ratios(runs, row, "rate"), limit, at_most=False)
            for row, limit in THROUGHPUT_AT_LEAST.items()
        ),
        Goal("leader's peak memory", tuple(filter(None, map(_memory, runs))), MEMORY_AT_MOST),
    ]


def ratios(runs: Sequence[Results], row: str, field: str) -> tuple[float, ...]:
    """raftd divided by etcd, for a field of `Sample`: one for each run that has the row."""
    found = (run.ratio(row, "raftd", attrgetter(field)) for run in runs)
    return tuple(each for each in found if each is not None)


def _memory(found: Results) -> float | None:
    """None until both have done as much work as the goal requires."""
    if not all(found.samples(row, "etcd") for row in THROUGHPUT_AT_LEAST):
        return None
    peaks = {
        row.system: row.peak for row in found.memory if row.leader and row.after == GRPC_VALUES
    }
    return peaks["raftd"] / peaks["etcd"] if {"raftd", "etcd"} <= peaks.keys() else None

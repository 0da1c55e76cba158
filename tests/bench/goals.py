"""Goals for raftd, compared with etcd in the same run, and whether they are met."""

from __future__ import annotations

import statistics
from operator import attrgetter

import msgspec

from tests.bench.results import Results
from tests.bench.scenarios import GRPC_VALUES
from tests.bench.systems import ELECTION_TIMEOUT_MS

MANY_ENTRIES = 1_000_000


class Goal(msgspec.Struct, frozen=True):
    """`value` must be at least `limit`, or at most `limit` if `at_most` is set."""

    what: str
    value: float | None
    """None if it was not measured"""
    limit: float
    at_most: bool = False
    unit: str = "x"
    rounds: tuple[float, ...] = ()

    @property
    def met(self) -> bool | None:
        if self.value is None:
            return None
        return self.value <= self.limit if self.at_most else self.value >= self.limit


def goals(found: Results) -> list[Goal]:
    def ratio(scenario, field, limit):
        each = found.ratios(scenario, "raftd", attrgetter(field))
        what = f"{scenario} {'per second' if field == 'rate' else field.removesuffix('_ms')}"
        value = statistics.median(each) if each else None
        return Goal(what, value, limit, at_most=field != "rate", rounds=tuple(each))

    def restart(how: str, *, rebuilt: bool) -> Goal:
        what = f"restart with {MANY_ENTRIES:,} entries, {how}"
        return Goal(what, _restart(found, rebuilt=rebuilt), 5.0, at_most=True, unit="s")

    return [
        ratio("put-1", "p50_ms", 0.9),
        ratio("get-1", "p50_ms", 1.0),
        ratio("put-1-forwarded", "p50_ms", 1.2),
        ratio("watch-1-follower", "p50_ms", 1.2),
        *(ratio(f"put-{clients}", "rate", 1.5) for clients in (16, 100, 400)),
        ratio("put-400", "p99_ms", 1.0),
        ratio("put-1-16k-trimming", "rate", 0.7),
        ratio("get-100", "rate", 2.5),
        Goal(
            "put-pipelined per second, to etcd's put-100",
            found.ratio("put-pipelined", "raftd", lambda s: s.rate, other_scenario="put-100"),
            5.0,
        ),
        Goal("leader's peak memory, 128-byte values", _memory(found), 0.5, at_most=True),
        Goal(
            "put-100-forwarded, to raftd's own put-100",
            found.ratio(
                "put-100-forwarded",
                "raftd",
                lambda s: s.rate,
                other_scenario="put-100",
                other="raftd",
            ),
            0.7,
        ),
        ratio("grpc-put-100", "rate", 1.1),
        ratio("grpc-get-100", "rate", 1.5),
        Goal(
            "gRPC: leader's peak RSS",
            _memory(found, "grpc-put-100", GRPC_VALUES),
            0.6,
            at_most=True,
        ),
        Goal("failover, to the mean election timeout", failover(found, "raftd"), 1.5, at_most=True),
        restart("killed", rebuilt=False),
        restart("state lost too", rebuilt=True),
        Goal(
            "raftctl status",
            statistics.median(found.status_s) * 1000 if found.status_s else None,
            150,
            at_most=True,
            unit="ms",
        ),
    ]


def _memory(found: Results, work: str = "put-400", after: str = "128 B") -> float | None:
    """None until both have done as much work as the goal requires."""
    if not (found.samples(work, "raftd") and found.samples(work, "etcd")):
        return None
    peaks = {row.system: row.peak for row in found.memory if row.leader and row.after == after}
    if {"raftd", "etcd"} <= peaks.keys():
        return peaks["raftd"] / peaks["etcd"]
    return None


def failover(found: Results, system: str) -> float | None:
    """The median time, in multiples of the mean election timeout."""
    times = found.failover_s.get(system)
    mean_s = sum(ELECTION_TIMEOUT_MS) / 2 / 1000
    return statistics.median(times) / mean_s if times else None


def _restart(found: Results, *, rebuilt: bool) -> float | None:
    """None if there were fewer entries than the goal requires."""
    times = [
        each.seconds
        for each in found.restarts
        if each.system == "raftd" and each.rebuilt == rebuilt and each.entries >= MANY_ENTRIES
    ]
    return max(times, default=None)

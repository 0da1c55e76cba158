"""`report(results)`: the results as tables for people, line by line."""

from __future__ import annotations

import statistics
from collections.abc import Callable, Iterator

from tests.bench.distance import SYNC_MS
from tests.bench.generator import Sample
from tests.bench.goals import Goal, goals
from tests.bench.results import Results
from tests.bench.scenarios import LEASES, WATCHERS, WINDOW
from tests.bench.systems import ELECTION_TIMEOUT_MS
from tests.support.processes import MIB

QUIET_CORES = 0.1
"""With less than this, other processes did not disturb the measurement."""
_FIELDS: dict[str, Callable[[Sample], float]] = {
    "rate": lambda sample: sample.rate,
    "p50": lambda sample: sample.p50_ms,
    "p99": lambda sample: sample.p99_ms,
    "cpu": lambda sample: sample.cpu_s_per_10k,
}


def report(found: Results) -> Iterator[str]:
    yield from (f"{name:8} {text}" for name, text in found.machine.items())
    if found.rows:
        yield ""
        yield from _disturbance(found)
        yield ""
        yield from _speeds(found)
        yield ""
        yield from _processor(found)
    yield ""
    yield from _memory(found)
    yield from _events(found)
    yield ""
    yield from _goals(goals([found]))
    if found.profiles:
        yield ""
        yield from found.profiles
    if found.left_out:
        yield ""
        yield from (f"Left out: {reason}" for reason in found.left_out)
    yield f"Took {found.seconds:.0f} s."


def _disturbance(found: Results) -> Iterator[str]:
    others = found.disturbance()
    yield (
        f"Medians of {len({row.round for row in found.rows})} rounds in turns; ratios are medians "
        "of each round's ratio (lowest-highest)."
    )
    if others > QUIET_CORES:
        yield (
            f"Other processes took {others:.1f} cores meanwhile: rates and times would be better "
            "without them; CPU seconds and ratios are what to look at."
        )


def _speeds(found: Results) -> Iterator[str]:
    systems = found.systems()
    others = [system for system in systems if system != "raftd" and "raftd" in systems]
    heads = "".join(f" | {name:^30}" for name in systems)
    yield f"{'':22}{heads}"
    yield " " * 22 + f" | {'op/s':>7} {'p50 ms':>7} {'p99 ms':>7} {'CPU s':>6}" * len(systems)
    for scenario in _scenarios(found, systems):
        yield f"{scenario:22}" + "".join(f" | {_speed(found, scenario, each)}" for each in systems)
    for other in others:
        yield ""
        heads = "".join(f" | {name:17}" for name in ("op/s", "p50", "p99", "CPU"))
        yield f"{'raftd / ' + other:22}{heads}".rstrip()
        for scenario in _scenarios(found, [other]):
            yield f"{scenario:22}{_ratios(found, scenario, other)}"
    yield "CPU s: processor seconds of all servers for 10,000 operations."
    yield f"pipelined: {WINDOW} calls in flight on one connection."
    yield "txn: puts a key if another one does not exist."
    yield f"watched: a put ends when {WATCHERS:,} watchers have seen it."
    yield "watch-1-follower: from the start of a put until a watcher on a follower has it."
    yield "tls: between the nodes; with grpc also from the clients."
    yield "lease: a lock with a direct lease of 2.4 s is held at each of raftd's nodes."
    yield f"1ms, 10ms: the round trip between the nodes, with TLS and syncs of {SYNC_MS} ms."
    if "etcd" in others:
        yield "etcd's clients share one gRPC connection, its fastest way. apart: each has its own,"
        yield "as raftd's always have; the ratios there are of raftd's usual figures to that."
        yield "grpc: raftd at its etcd port, with the same client and connections as etcd."


def _scenarios(found: Results, systems: list[str]) -> list[str]:
    return list(dict.fromkeys(row.scenario for row in found.rows if row.system in systems))


def _speed(found: Results, scenario: str, system: str) -> str:
    values = [found.median(scenario, system, of) for of in _FIELDS.values()]
    if values[0] is None:
        return " " * 30
    errors = sum(sample.errors for sample in found.samples(scenario, system).values())
    rate, p50, p99, cpu = (value or 0.0 for value in values)
    text = f"{rate:7,.0f} {p50:7.2f} {p99:7.1f} {cpu:6.2f}"
    return text + (f" {errors} ERRORS" if errors else "")


def _ratios(found: Results, scenario: str, other: str) -> str:
    own = scenario if found.samples(scenario, "raftd") else scenario.removesuffix("-apart")
    ratios = [
        found.ratios(own, "raftd", of, other_scenario=scenario, other=other)
        for of in _FIELDS.values()
    ]
    cells = [f"{statistics.median(each):.2f} {_spread(each)}" if each else "" for each in ratios]
    return "".join(f" | {cell:17}" for cell in cells).rstrip()


def _spread(ratios):
    return f"({min(ratios):.2f}-{max(ratios):.2f})" if ratios else ""


def _processor(found: Results) -> Iterator[str]:
    yield f"CPU seconds for 10,000 operations, each process{'':14} leader  followers  generator"
    for scenario in dict.fromkeys(row.scenario for row in found.rows):
        for system in found.systems():
            rows = [r for r in found.rows if (r.scenario, r.system) == (scenario, system)]
            rows = [row for row in rows if row.sample.operations]
            if not rows:
                continue
            leader, followers, generator, share = (
                statistics.median(values)
                for values in zip(*(_shares(row.sample, row.leader) for row in rows), strict=True)
            )
            yield (
                f"{scenario:22} {system:10}{'':28} {leader:6.2f}     {followers:6.2f}     "
                f"{generator:6.2f} ({share:3.0%})"
            )
    for system, cores in found.idle_cores.items():
        yield f"{system}: a cluster that nobody asks anything takes {cores:.3f} cores."


def _shares(sample: Sample, leader: int) -> tuple[float, float, float, float]:
    """CPU seconds per 10,000 operations of the leader, of a follower (mean) and of the generator,
    and the generator's share of all CPU time."""
    per_10k = 1e4 / sample.operations
    servers = sample.server_cpu_s
    followers = [used for number, used in enumerate(servers) if number != leader]
    everything = sum(servers) + sample.generator_cpu_s
    return (
        (servers[leader] if servers else 0.0) * per_10k,
        statistics.fmean(followers or [0.0]) * per_10k,
        sample.generator_cpu_s * per_10k,
        sample.generator_cpu_s / everything if everything else 0.0,
    )


def _memory(found: Results) -> Iterator[str]:
    for row in found.memory:
        if row.leader:
            yield (
                f"Memory of {row.system}'s leader after {row.after} values: peak "
                f"{row.peak / MIB:.0f} MiB, now {row.anonymous / MIB:.0f} MiB without mapped files."
            )


def _events(found: Results) -> Iterator[str]:
    for system, times in found.failover_s.items():
        ratio = statistics.median(times or [0.0]) * 1000 / statistics.fmean(ELECTION_TIMEOUT_MS)
        yield (
            f"Failover of {system} with TLS, kill -9 of the leader to the next acknowledged put: "
            + " ".join(f"{each:.2f}" for each in times)
            + f" s; median {ratio:.2f} mean election timeouts."
        )
    for system, cores in found.lease_cores.items():
        yield f"{system}: to keep {LEASES:,} leases alive, a cluster takes {cores:.2f} cores."
    for each in found.restarts:
        how = "state made again from the log" if each.rebuilt else "killed"
        yield f"Restart of {each.system}, {each.entries:,} entries, {how}: {each.seconds:.2f} s."
    if found.status_s:
        yield (
            f"raftctl status: {statistics.median(found.status_s) * 1000:.0f} ms, "
            f"{found.status_cpu_s * 1000:.0f} ms of them CPU; median of {len(found.status_s)}."
        )


def _goals(all_goals: list[Goal]) -> Iterator[str]:
    yield "Goals: ratios raftd / etcd"
    for goal in all_goals:
        sign = "<=" if goal.at_most else ">="
        value = "not measured" if goal.value is None else f"{goal.value:.2f}"
        met = {True: "met", False: "MISSED", None: ""}[goal.met]
        yield f"  {goal.what:28} {value:>12} {sign} {goal.limit:<4g} {met}".rstrip()

"""`summary(runs)`: the medians of several whole runs, as Markdown tables."""

from __future__ import annotations

import statistics
from collections.abc import Iterator, Sequence
from operator import attrgetter

from tests.bench.goals import ROWS, goals, ratios
from tests.bench.results import Results
from tests.bench.tables import number
from tests.support.processes import MIB


def summary(runs: Sequence[Results]) -> Iterator[str]:
    yield f"Medians of {len(runs)} runs, with the lowest and highest. Ratios are raftd / etcd."
    yield ""
    yield from _goals(runs)
    yield ""
    yield from _other_rows(runs)
    yield ""
    yield from _memory_and_failover(runs)
    for run in runs:
        yield from (f"Left out: {reason}" for reason in run.left_out)
        yield from (
            f"{row.scenario}, {row.system}: {row.sample.errors} ERRORS: {row.sample.first_error}"
            for row in run.rows
            if row.sample.errors
        )
    yield "Cores that other processes took: " + ", ".join(f"{r.disturbance():.2f}" for r in runs)


def _goals(runs: Sequence[Results]) -> Iterator[str]:
    yield "| Row | raftd | raftd / etcd | Goal |"
    yield "|---|--:|--:|---|"
    for goal in goals(runs):
        if goal.ratios:
            row, _, measure = goal.what.partition(" ")
            if measure == "p50":
                what, own = f"`{row}`", f"{_own(runs, row, 'p50_ms')} ms"
            elif measure == "throughput":
                what, own = f"`{row}`", f"{_own(runs, row, 'rate')}/s"
            else:
                what, own = goal.what, ""
            limit = f"{'≤' if goal.at_most else '≥'} {goal.limit}{'' if goal.met else ', missed'}"
            yield f"| {what} | {own} | {_spread(goal.ratios)} | {limit} |"


def _other_rows(runs: Sequence[Results]) -> Iterator[str]:
    yield "| Row | Calls/s | p50, ms | Throughput / etcd | p50 / etcd | p99 / etcd |"
    yield "|---|--:|--:|--:|--:|--:|"
    measured = (row.scenario for run in runs for row in run.rows if row.system == "raftd")
    for row in dict.fromkeys(measured):
        if row not in ROWS:
            cells = [_own(runs, row, field) for field in ("rate", "p50_ms")]
            cells += [_spread(ratios(runs, row, field)) for field in ("rate", "p50_ms", "p99_ms")]
            yield f"| `{row}` | {' | '.join(cells)} |"


def _memory_and_failover(runs: Sequence[Results]) -> Iterator[str]:
    found: dict[str, list[float]] = {}
    for run in runs:
        for row in run.memory:
            if row.leader:
                what = f"Peak memory of {row.system}'s leader after {row.after}, MiB"
                found.setdefault(what, []).append(row.peak / MIB)
        for system, times in run.failover_s.items():
            found.setdefault(f"Failover of {system}, s", []).extend(times)
    yield from (f"{what}: {_spread(values)}" for what, values in found.items())


def _own(runs: Sequence[Results], row: str, field: str) -> str:
    found = (run.median(row, "raftd", attrgetter(field)) for run in runs)
    return number(statistics.median(each for each in found if each is not None))


def _spread(values: Sequence[float]) -> str:
    if len(values) < 2:
        return "".join(map(number, values))
    low, middle, high = map(number, (min(values), statistics.median(values), max(values)))
    return f"{middle} ({low}\N{EN DASH}{high})"

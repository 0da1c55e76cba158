"""Corrects the recorded outages with what the agents have observed (raftd.ha.agent.uptime).

An agent can report a run long after the outage has ended, for example after a partition.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable
from operator import attrgetter
from typing import NamedTuple

from raftctl.diagnosis.explain.outage import CHECK, SILENT, Outage
from raftd.ha.agent.queue import TIMEOUT_S
from raftd.workloads.agents import Report

_WRITE_MS = int(TIMEOUT_S * 1000)
"""A successful write takes at most this long, which makes the times of a run as much too late."""
_LATEST = attrgetter("latest_ms")


class Run(NamedTuple):
    """What one report says about a period in which the set was in service on `node`.

    A stop that precedes the start belongs to the previous run on that node."""

    node: str
    reported_ms: int
    started_ms: int | None
    last_up_ms: int | None
    stopped_ms: int | None


def run_in(report: Report, node: str, reported_ms: int) -> Run:
    """Convert the ages in a report to the clock of the log entries."""

    def time_of(age_ms: int) -> int | None:
        return reported_ms - age_ms if age_ms > 0 else None

    return Run(
        node,
        reported_ms,
        started_ms=time_of(report.start_age_ms),
        last_up_ms=time_of(report.last_up_age_ms),
        stopped_ms=time_of(report.stop_age_ms),
    )


def corrected(recorded: Iterable[Outage], runs: Iterable[Run]) -> list[Outage]:
    """Return the outages with the starts and ends that the runs show. All are oldest first."""
    outages = list(recorded)
    for run in runs:
        if run.stopped_ms and run.started_ms and run.stopped_ms < run.started_ms:
            _correct_start(outages, run)
            _correct_end(outages, run._replace(last_up_ms=None, stopped_ms=None))
        else:
            _correct_end(outages, run)
            _correct_start(outages, run)
    return outages


def _correct_end(outages: list[Outage], run: Run) -> None:
    """End the outage in which the run began. A run that was never recorded splits the outage."""
    if run.started_ms is None:
        return
    index = bisect_right(outages, run.started_ms, key=_LATEST) - 1
    if index < 0 or not _lasts_beyond(outages[index], run.started_ms):
        return
    outage = outages[index]
    shortened = outage._replace(end_ms=run.started_ms, node=run.node)
    if run.stopped_ms is not None and _lasts_beyond(outage, run.stopped_ms):
        rest = Outage(run.node, run.stopped_ms, run.stopped_ms, None, outage.end_ms, outage.node)
        outages[index : index + 1] = [shortened, rest]
    elif outage.node == run.node:
        outages[index] = shortened


def _lasts_beyond(outage: Outage, time_ms: int) -> bool:
    return outage.end_ms is None or outage.end_ms > time_ms


def _correct_start(outages: list[Outage], run: Run) -> None:
    """Date the last outage that began on the run's host, if that outage directly follows it."""
    if run.last_up_ms is None or run.stopped_ms is None:
        return
    index = bisect_right(outages, run.reported_ms, key=_LATEST) - 1
    while index >= 0 and outages[index].previous != run.node:
        index -= 1
    if index < 0 or run.last_up_ms > outages[index].latest_ms + _WRITE_MS:
        return
    if index > 0 and _lasts_beyond(outages[index - 1], run.stopped_ms):
        return
    outages[index] = _dated(outages[index], run.last_up_ms, run.stopped_ms)


def _dated(outage: Outage, last_up_ms: int, stopped_ms: int) -> Outage:
    """Return the outage with a start between the two times. A write that timed out may have taken
    effect late, so the earliest of several reports counts."""
    latest_ms = min(outage.latest_ms, stopped_ms)
    earliest_ms = min(last_up_ms, latest_ms)
    if outage.earliest_ms is not None:
        earliest_ms = min(earliest_ms, outage.earliest_ms)
    start_ms = earliest_ms if outage.code == CHECK else latest_ms
    if outage.code == SILENT and last_up_ms > outage.start_ms + _WRITE_MS:
        # The holder was still renewing its lease, so somebody must have revoked it.
        outage = outage._replace(code=None)
    return outage._replace(start_ms=start_ms, latest_ms=latest_ms, earliest_ms=earliest_ms)

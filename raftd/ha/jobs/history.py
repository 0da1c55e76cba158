"""Reads the runs of jobs from the keys below raftd/jobs/ and from their history."""

from __future__ import annotations

from raftd.client import calls
from raftd.client.values import Event
from raftd.ha.base.failure import Failure
from raftd.ha.cluster import conditional, keys
from raftd.ha.cluster.connection import NodeConnection
from raftd.workloads import jobs
from raftd.workloads.jobs import Run
from raftd.workloads.keys import JOBS


class NotAJob(Failure):
    """A key below raftd/jobs/ does not contain the record of a job."""


def last_run(connection: NodeConnection, name: str) -> Run | None:
    """Return the job's last run, or None if it has never run or its key was deleted."""
    event = conditional.last_change(connection, JOBS + name)
    return None if event is None else _run(name, event)


def last_runs(connection: NodeConnection, name: str, count: int) -> list[Run]:
    """Return up to `count` runs that are still in the key's history, newest first."""
    history = connection.do(calls.history(JOBS + name, prefix=False, before=None, limit=3 * count))
    runs: dict[str, Run] = {}
    for event in history.events:
        run = _run(name, event)
        if run is not None:
            runs.setdefault(run.id, run)  # its end is newer than its claim
    return list(runs.values())[:count]


def names(connection: NodeConnection) -> list[str]:
    """Return the names of all jobs that have run."""
    return list(keys.below(connection, JOBS))


def _run(name: str, event: Event) -> Run | None:
    """Return the run as it was after this event, or None if the key was deleted."""
    if event.value is None:
        return None
    assert event.node is not None and event.time_ms is not None  # None only in a watch
    try:
        return jobs.read(event.value, event.node, event.time_ms, event.revision)
    except (LookupError, ValueError):
        message = f"the key {JOBS}{name} is not a job record; remove it with `raftctl kv delete`"
        raise NotAJob(message) from None

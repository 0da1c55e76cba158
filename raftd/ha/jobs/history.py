"""Reads the runs of jobs from the keys below raftd/jobs/ and from their history."""

from __future__ import annotations

from typing import TYPE_CHECKING

from raftd.client.protocol import KV
from raftd.ha.base.failure import Failure
from raftd.ha.cluster import encoding, keys
from raftd.ha.cluster.session import Session
from raftd.workloads import jobs
from raftd.workloads.jobs import Run
from raftd.workloads.keys import JOBS

if TYPE_CHECKING:
    from raftd.ha.cluster.responses import Event


class NotAJob(Failure):
    """A key below raftd/jobs/ does not contain the record of a job."""


def last_run(session: Session, name: str) -> Run | None:
    """Return the job's last run, or None if it has never run or its key was deleted."""
    events = _history(session, name, 1)
    return _run(name, events[0]) if events else None


def last_runs(session: Session, name: str, count: int) -> list[Run]:
    """Return up to `count` runs that are still in the key's history, newest first."""
    runs: dict[str, Run] = {}
    for event in _history(session, name, 3 * count):
        run = _run(name, event)
        if run is not None:
            runs.setdefault(run.id, run)  # its end is newer than its claim
    return list(runs.values())[:count]


def names(session: Session) -> list[str]:
    """Return the names of all jobs that have run."""
    return list(keys.below(session, JOBS))


def _history(session: Session, name: str, count: int) -> list[Event]:
    parameters = {"key": key_of(name), "limit": count, "timeout_ms": session.timeout_ms}
    events: list[Event] = session.call(f"{KV}.History", parameters)["events"]
    return events


def _run(name: str, event: Event) -> Run | None:
    """Return the run as it was after this event, or None if the key was deleted."""
    value = event.get("value")
    if value is None:
        return None
    try:
        return jobs.read(
            encoding.from_wire(value), event["node"], event["time_ms"], event["revision"]
        )
    except (LookupError, ValueError):
        message = f"the key {JOBS}{name} is not a job record; remove it with `raftctl kv delete`"
        raise NotAJob(message) from None


def key_of(name: str) -> str:
    return encoding.wire(f"{JOBS}{name}".encode())

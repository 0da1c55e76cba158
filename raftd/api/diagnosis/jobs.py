"""Findings about scheduled jobs."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from shlex import quote

from raftd.api.diagnosis.reading import Workloads
from raftd.findings import Finding, finding
from raftd.node.admin.reports import ClusterStatus
from raftd.quantities import duration
from raftd.workloads import jobs
from raftd.workloads.jobs import SUCCESS, Run, Sighting
from raftd.workloads.keys import JOBS

_ABOUT_DELETING = "Deleting the record permits a new run, so check that no host is running the job"


def findings(workloads: Workloads, status: ClusterStatus, now_ms: int) -> Iterator[Finding]:
    for job, run in workloads.jobs.items():
        lost = jobs.why_lost(run, _sighting(run, workloads, status))
        yield from _job(job, run._replace(lost=lost), now_ms)
    for key in workloads.damaged:
        if key.startswith(JOBS):
            job = key.removeprefix(JOBS)
            cause = f"the value of {key} is invalid. {_ABOUT_DELETING}"
            yield finding("job-failed", job, cause, _delete_command(job))


def _delete_command(job: str) -> str:
    return f"raftctl kv delete {quote(JOBS + job)}"


def _job(job: str, run: Run, now_ms: int) -> Iterator[Finding]:
    age = duration(abs(now_ms - run.started_ms))
    which = f"the run that started on {run.node} {age} ago"
    if run.lost:
        if run.is_lost_in_reboot:
            state = "The job is no longer running, but it may have finished before the reboot"
        else:
            state = "The job may have finished or may still be running"
        cause = (
            f"{which} has no recorded result: {run.lost}. {state}, so check {run.node} first."
            " To repeat the run, permit an extra run on any one host that has the job, and then"
            " start the job on the host where you permitted it"
        )
        yield finding("job-lost", job, cause, f"raftctl jobs {quote(job)} --rerun")
    elif run.result not in {None, SUCCESS}:
        command = f"journalctl --since @{run.started_ms // 1000}"
        cause = (
            f"{which} failed: {run.result}. To repeat the run without skipping the next scheduled"
            f" one, run `raftctl jobs {quote(job)} --rerun` before each manual attempt"
        )
        yield finding("job-failed", job, cause, command, run.node)
    if jobs.is_overdue(run, now_ms):
        cause = f"the job has not run for {age}; its period is {duration(run.every_ms)}"
        if run.overdue_ms is not None:
            cause += f", and it is overdue after {duration(run.overdue_ms)}"
        yield finding("job-overdue", job, cause, "systemctl list-timers --all")
    elif jobs.is_in_the_future(run, now_ms, run.every_ms):
        cause = f"the job cannot run: a wrong clock puts its last start {age} in the future"
        cause += f". {_ABOUT_DELETING}"
        yield finding("job-failed", job, cause, _delete_command(job))


def _sighting(run: Run, workloads: Workloads, status: ClusterStatus) -> Sighting:
    member = next((member for member in status.members if member.name == run.node), None)
    if member is None:
        return Sighting(is_member=False)
    sighting = Sighting()
    if not member.reachable:
        sighting = sighting._replace(silent_ms=member.last_contact_ms or 0)
    boot = workloads.boots.get(run.node)
    if boot and boot.modified > run.revision:
        sighting = sighting._replace(boot=boot.value.decode(errors="replace"))
    if run.node == status.node and _has_ended(run.process):
        sighting = sighting._replace(is_alive=False)
    return sighting


def _has_ended(process: str) -> bool:
    """Return whether the process has exited. One in another PID namespace counts as running."""
    space, _, pid = process.partition(":")
    with suppress(OSError, ValueError, OverflowError):
        if int(space) == Path("/proc/self/ns/pid").stat().st_ino:
            try:
                os.kill(int(pid), 0)
            except ProcessLookupError:
                return True
    return False

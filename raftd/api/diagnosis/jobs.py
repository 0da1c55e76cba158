"""Findings about scheduled jobs."""

from __future__ import annotations

from collections.abc import Iterator
from shlex import quote

from raftd import job_host
from raftd.api.diagnosis.reading import Workloads
from raftd.findings import Finding, finding
from raftd.quantities import duration
from raftd.reports import ClusterStatus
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


def _journal_command(run: Run) -> str:
    return f"journalctl --since @{run.started_ms // 1000}"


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
        cause = (
            f"{which} failed: {run.result}. To repeat the run, follow the instructions of"
            f" `raftctl jobs {quote(job)} --rerun`"
        )
        yield finding("job-failed", job, cause, _journal_command(run), run.node)
    if jobs.is_overdue(run, now_ms) and run.blocks_schedule:
        cause = (
            f"{which} has not finished, so no other run can start. If it hangs, stop it on"
            f" {run.node}"
        )
        yield finding("job-overdue", job, cause, _journal_command(run), run.node)
    elif jobs.is_overdue(run, now_ms):
        cause = f"the job has not run for {age}; its period is {duration(run.every_ms)}"
        if run.overdue_ms is not None:
            cause += f", and it is overdue after {duration(run.overdue_ms)}"
        elif run.next_ms is not None and run.started_ms < run.next_ms <= now_ms:
            cause += f", and a run was scheduled {duration(now_ms - run.next_ms)} ago"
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
    if run.node == status.node and job_host.is_alive(run) is False:
        sighting = sighting._replace(is_alive=False)
    return sighting

"""Collects the findings about all workloads, and builds those about jobs and the reboot turn."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from shlex import quote

from msgspec.structs import replace

from raftd import __version__
from raftd.api.diagnosis import disk_users, disks, services
from raftd.api.diagnosis.reading import Workloads
from raftd.findings import CLUSTER, Finding, finding
from raftd.node.admin.reports import ClusterStatus
from raftd.quantities import duration
from raftd.workloads import jobs, reboots
from raftd.workloads.disks import unit_of
from raftd.workloads.jobs import SUCCESS, Run, Sighting
from raftd.workloads.keys import JOBS, REBOOT


def findings(workloads: Workloads, status: ClusterStatus, own_ms: int) -> Iterator[Finding]:
    """Yield the findings about all workloads. `own_ms` is the time on this node's clock."""
    for name, disk in workloads.disks.items():  # first, because they explain an outage best
        yield from disks.findings(name, disk, workloads.units, status)
    now_ms = services.agreed_ms(status, own_ms)
    for unit, service in workloads.units.items():
        yield from services.findings(unit, service, status, own_ms)
        used = [
            name
            for name in workloads.disks
            if f"{unit}/{name}" in workloads.disk_users
            or any(unit_of(name) in each.units for each in service.reports.values())
        ]
        yield from disk_users.findings(unit, service, used, now_ms)
    yield from workloads.bundle
    yield from services.unused_files(workloads.units)
    yield from _agent_versions(workloads, status)
    for job, run in workloads.jobs.items():
        lost = jobs.why_lost(run, _sighting(run, workloads, status))
        yield from _job(job, run._replace(lost=lost), now_ms)
    turn, members = workloads.turn, {each.name for each in status.members}
    if turn and turn.node in members and reboots.is_overdue(turn, now_ms):
        age = duration(now_ms - turn.since_ms)
        cause = f"the host has held the reboot turn for {age}, so no other host can reboot"
        command, is_other = "journalctl -e -u raftd-reboot", turn.node != status.node
        yield finding("reboot-stuck", turn.node, cause, command, turn.node, blocks=is_other)
    for key in workloads.damaged:
        cause, command = f"the value of {key} is invalid", f"raftctl kv delete {quote(key)}"
        if key == REBOOT:
            yield finding("reboot-stuck", CLUSTER, cause, command)
        else:
            yield finding("job-failed", key.removeprefix(JOBS), cause, command)


def mark_muted(found: list[Finding], workloads: Workloads, now_ms: int) -> Iterator[Finding]:
    """Yield each finding, marked as muted if a current mute covers it."""
    current = [mute for mute in workloads.mutes.values() if not mute.has_expired(now_ms)]
    for each in found:
        is_muted = any(mute.covers(each.code, each.severity, each.subject) for mute in current)
        yield replace(each, muted=is_muted)


def _agent_versions(workloads: Workloads, status: ClusterStatus) -> Iterator[Finding]:
    """Report the agents of another version. Nodes of another version cause the finding anyway."""
    current = {each.name for each in status.members if each.version == __version__}
    hosts: dict[str, list[str]] = {}
    for unit, service in workloads.units.items():
        for each in service.candidates:
            report = service.report(each)
            if each.node in current and report.phase and report.version != __version__:
                hosts.setdefault(each.node, []).append(unit)
    if hosts:
        listed = "; ".join(f"on {node}: {', '.join(hosts[node])}" for node in sorted(hosts))
        cause = f"the nodes run raftd {__version__}, but some agents run another version; {listed}"
        command = "systemctl reload 'raftd-elect@*.service'"
        yield finding("versions-mixed", CLUSTER, cause, command, min(hosts))


def _job(job: str, run: Run, now_ms: int) -> Iterator[Finding]:
    age, delete = duration(abs(now_ms - run.started_ms)), f"raftctl kv delete {quote(JOBS + job)}"
    which = f"the run that started on {run.node} {age} ago"
    if run.lost:
        cause = (
            f"{which} has no recorded result: {run.lost}. To repeat the run, delete its record and"
            " start the job again"
        )
        yield finding("job-lost", job, cause, delete)
    elif run.result not in {None, SUCCESS}:
        command = f"journalctl --since @{run.started_ms // 1000}"
        yield finding("job-failed", job, f"{which} failed: {run.result}", command, run.node)
    if jobs.is_overdue(run, now_ms):
        cause = f"the job has not run for {age}; its period is {duration(run.every_ms)}"
        yield finding("job-overdue", job, cause, "systemctl list-timers --all")
    elif jobs.is_in_the_future(run, now_ms, run.every_ms):
        cause = f"the job cannot run: a wrong clock puts its last start {age} in the future"
        yield finding("job-failed", job, cause, delete)


def _sighting(run: Run, workloads: Workloads, status: ClusterStatus) -> Sighting:
    member = next((each for each in status.members if each.name == run.node), None)
    if member is None:
        return Sighting(is_member=False)
    boot = workloads.boots.get(run.node)
    return Sighting(
        silent_ms=0 if member.reachable else member.last_contact_ms or 0,
        boot=boot.value.decode(errors="replace") if boot and boot.modified > run.revision else "",
        is_alive=False if run.node == status.node and _has_ended(run.process) else None,
    )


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

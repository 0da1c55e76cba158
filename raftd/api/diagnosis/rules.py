"""Collects the findings about all workloads, and marks those that are muted."""

from __future__ import annotations

import shlex
from collections.abc import Iterator

from msgspec.structs import replace

from raftd import __version__
from raftd.api.diagnosis import (
    disk_users,
    disks,
    jobs,
    service_data,
    service_facts,
    service_setup,
    services,
)
from raftd.api.diagnosis.reading import Workloads
from raftd.findings import CLUSTER, Finding, finding
from raftd.quantities import duration
from raftd.reports import ClusterStatus, StoppedUnit
from raftd.workloads import reboots, set_records
from raftd.workloads.keys import REBOOT


def findings(workloads: Workloads, status: ClusterStatus, own_ms: int) -> Iterator[Finding]:
    """Yield the findings about all workloads. `own_ms` is the time on this node's clock."""
    for name, disk in workloads.disks.items():  # first, because they explain an outage best
        yield from disks.findings(name, disk, workloads.units, status)
    for unit, service in workloads.units.items():
        record = set_records.load(unit, workloads.set_keys.get, status.cluster_id)
        facts = service_facts.collect(record, service, status, own_ms)
        yield from services.findings(facts)
        yield from service_setup.findings(facts)
        yield from service_data.findings(facts, workloads.blocked_reboots)
        yield from disk_users.findings(facts, _disks_of(unit, workloads))
    yield from service_setup.unused_files(workloads.units)
    yield from _outdated_bundle(workloads)
    yield from _agent_versions(workloads, status)
    now_ms = service_facts.agreed_ms(status, own_ms)
    yield from jobs.findings(workloads, status, now_ms)
    yield from _reboot_turn(workloads, status, now_ms)


def mark_muted(causes: list[Finding], workloads: Workloads, now_ms: int) -> Iterator[Finding]:
    """Yield each finding, marked as muted if a current mute covers it."""
    current = [mute for mute in workloads.mutes.values() if not mute.has_expired(now_ms)]
    for cause in causes:
        is_covered = any(mute.covers(cause.code, cause.severity, cause.subject) for mute in current)
        is_muted = is_covered and not cause.never_muted
        yield replace(cause, muted=is_muted)


def stopped_units(workloads: Workloads) -> tuple[StoppedUnit, ...]:
    """Return the services that an administrator has stopped, which cause no finding."""
    stopped = []
    for unit, service in workloads.units.items():
        if (stop := service.stop) is not None:
            is_in_effect = stop.is_in_effect(next(iter(service.candidates), None))
            stopped.append(StoppedUnit(unit, stop.by, stop.time_ms, is_in_effect))
    return tuple(stopped)


def _disks_of(unit: str, workloads: Workloads) -> list[str]:
    """Return the replicated disks that a service is recorded or reported to use."""
    names = []
    for name in workloads.disks:
        is_recorded = f"{unit}/{name}" in workloads.disk_users
        if is_recorded or disks.is_used_by(name, workloads.units[unit]):
            names.append(name)
    return names


def _outdated_bundle(workloads: Workloads) -> Iterator[Finding]:
    if workloads.not_exported:
        names = ", ".join(workloads.not_exported)
        cause = f"the last exported CA bundle lacks {names}; give the etcd clients a new one"
        yield finding("bundle-outdated", CLUSTER, cause, "raftctl clients ca > ca.pem")


def _reboot_turn(workloads: Workloads, status: ClusterStatus, now_ms: int) -> Iterator[Finding]:
    turn = workloads.turn
    members = {member.name for member in status.members}
    if turn and turn.node in members and turn.failed:
        command = shlex.join(["systemctl", "status", "--", *turn.failed])
        yield finding("reboot-stuck", turn.node, reboots.describe_failed(turn), command, turn.node)
    elif turn and turn.node in members and reboots.is_overdue(turn, now_ms):
        age = duration(now_ms - turn.since_ms)
        cause = f"the host has held the reboot turn for {age}, so no other host can reboot"
        yield finding("reboot-stuck", turn.node, cause, "journalctl -e -u raftd-reboot", turn.node)
    if REBOOT in workloads.damaged:
        cause = f"the value of {REBOOT} is invalid. Delete it only if no host is rebooting"
        yield finding("reboot-stuck", CLUSTER, cause, f"raftctl kv delete {REBOOT}")


def _agent_versions(workloads: Workloads, status: ClusterStatus) -> Iterator[Finding]:
    """Report the agents of another version. Nodes of another version cause the finding anyway."""
    current = {member.name for member in status.members if member.version == __version__}
    hosts: dict[str, list[str]] = {}
    for unit, service in workloads.units.items():
        for candidate in service.candidates:
            report = service.report(candidate)
            if candidate.node in current and report.phase and report.version != __version__:
                hosts.setdefault(candidate.node, []).append(unit)
    if hosts:
        listed = "; ".join(f"on {node}: {', '.join(hosts[node])}" for node in sorted(hosts))
        cause = f"some agents of nodes with raftd {__version__} run another version; {listed}"
        command = "systemctl reload 'raftd-elect@*.service'"
        yield finding("versions-mixed", CLUSTER, cause, command, min(hosts))

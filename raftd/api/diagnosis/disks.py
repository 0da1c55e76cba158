"""Findings about one replicated disk."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from shlex import join, quote

from raftd.findings import Finding, finding
from raftd.reports import ClusterStatus
from raftd.workloads import disks
from raftd.workloads.condition import Service
from raftd.workloads.disk_rules import DISKLESS
from raftd.workloads.disks import Disk

_ABOUT_DEVICE = "Choose DEVICE with `lsblk -f`, because a resync overwrites it"


def findings(
    name: str, disk: Disk, units: Mapping[str, Service], status: ClusterStatus
) -> Iterator[Finding]:
    """Yield the findings about a disk. The causes of one code are shown in this order."""
    disk = disk.seen_by(status.cluster_id, status.responding)
    hosts = disk.record.hosts
    users = [unit for unit, service in units.items() if is_used_by(name, service)]
    yield from _hardware(name, disk)
    yield from _setup(name, disk, status)
    yield from _owners(name, disk)
    yield from _links(name, disk)
    yield from _nfs(name, disk)
    if not users:
        cause = (
            f"no elected service uses this disk. Add RequiresMountsFor={disk.record.directory} to"
            " the service, and enable or reload its agent"
        )
        yield finding("replica-setup", name, cause, "raftctl units")
    if any(map(disk.is_current, hosts)):
        yield from _redundancy(name, disk)
        return
    cause, command = _outage(name, disk)
    yield finding("replica-stale", name, cause, command, involved=_listed_hosts(disk))
    for unit in users:
        service = units[unit]
        if not (service.says_it_runs or service.is_held or service.stop):
            yield finding("service-down", unit, f"the service is down: {cause}", command)


def is_used_by(name: str, service: Service) -> bool:
    """Return whether one of the service's agents reports the disk as a part of its set."""
    return any(disks.unit_of(name) in report.units for report in service.reports.values())


def _listed_hosts(disk: Disk) -> list[str]:
    """Return the hosts that are recorded as having all writes."""
    return [host for host in disk.record.hosts if disk.listing(host).me]


def _add(name: str, disk: Disk, device: str = "DEVICE") -> str:
    return join(["raftctl", "disks", "add", name, device, disk.record.directory])


def _hardware(name: str, disk: Disk) -> Iterator[Finding]:
    command = "journalctl -e -k"
    for host, report in disk.reports.items():
        peer = disk.record.peer_of(host)
        device = f"{report.path} on {host}"
        if report.stalled and (report.view.primary or disk.listing(host).me):
            advice = (
                f"Do not power off {host}, because {peer} is not known to have a current, working"
                " copy. Repair the device"
            )
            if disk.is_current(peer) and not disk.reports[peer].stalled:
                advice = (
                    f"Repair the device, or cut the power of {host} to fail over to {peer}. That"
                    f" interrupts all services on {host}; first check with `raftctl status` that"
                    " the node is safe to stop and that each service has a standby"
                )
            cause = f"{device} has not completed any request for 30 s. {advice}"
            yield finding("replica-stalled", name, cause, command, host, involved=disk.record.hosts)
        if report.file_system_errors:
            cause = (
                f"ext4 has recorded errors on {disk.record.directory}. Back up the files, and"
                """ follow "Check the file system" in ha/disks.md in raftd's manual"""
            )
            yield finding("replica-corrupt", name, cause, command, host)
        if report.resync_paused:
            if report.bad_block >= 0:
                cause = f"block {report.bad_block} of {device} is unreadable"
            else:
                cause = f"{device} failed, and is being tested"
            cause += (
                f", so the resync to {peer} is paused. Back up the files now, and follow"
                """ "Repair a bad sector" in ha/disks.md in raftd's manual"""
            )
            yield finding("replica-unreadable", name, cause, command, host)


def _setup(name: str, disk: Disk, status: ClusterStatus) -> Iterator[Finding]:
    for host in disk.record.hosts:
        if disk.state(host) == disks.ABSENT:
            cause = f"{host} has no copy. {_ABOUT_DEVICE}"
            yield finding("replica-setup", name, cause, _add(name, disk), host, never_muted=True)
        elif host not in disk.reports and host in status.responding:
            cause = f"the replica daemon on {host} is not running"
            command = f"systemctl enable --now {quote(f'raftd-replica@{name}')}"
            yield finding("replica-setup", name, cause, command, host, never_muted=True)
    for host, report in disk.reports.items():
        if report.problem:
            cause = f"writes are not protected on {host}: {report.problem}"
            command = _add(name, disk, report.path)
            if report.view.disk == DISKLESS:  # the device's name may belong to another drive by now
                cause += f". {_ABOUT_DEVICE}"
                command = _add(name, disk)
            yield finding("replica-setup", name, cause, command, host, never_muted=True)


def _owners(name: str, disk: Disk) -> Iterator[Finding]:
    if len(disk.reports) == 2:
        (first, one), (second, other) = disk.reports.items()
        for owner, own, theirs in zip(disk.record.owners, one.ids, other.ids, strict=False):
            if own != theirs:
                cause = (
                    f"the {owner} owns files on this disk, but its id is {own} on {first} and"
                    f" {theirs} on {second}. Give it the same id on both hosts"
                )
                kind, _, account = owner.partition(" ")
                command = join(["getent", "passwd" if kind == "user" else "group", account])
                yield finding("replica-setup", name, cause, command, second, never_muted=True)


def _links(name: str, disk: Disk) -> Iterator[Finding]:
    for host, report in disk.reports.items():
        if report.outside_link:
            cause = (
                f"the data behind the link {report.outside_link} is not replicated. Move the data"
                f" onto the disk, or accept this by listing the target in"
                f" /etc/raftd/disks/{name}.links on both hosts"
            )
            command = f"systemctl restart {quote(f'raftd-replica@{name}')}"
            yield finding("replica-setup", name, cause, command, host)


def _nfs(name: str, disk: Disk) -> Iterator[Finding]:
    causes = []
    for host, report in disk.reports.items():
        if report.nfs_problem:
            causes.append(f"on {host}, {report.nfs_problem}")
    identities = [report.nfs_identity for report in disk.reports.values()]
    for what, *checksums in zip(
        ("exports", "scope, port or storagedir"), *identities, strict=False
    ):
        if len(set(checksums)) > 1:
            causes.append(f"{' and '.join(disk.reports)} differ in their {what}")
    if causes:
        command = "less /usr/share/doc/raftd/docs/ha/nfs.md"
        cause = f"NFS cannot fail over safely: {'; '.join(causes)}"
        yield finding("replica-nfs", name, cause, command)


def _redundancy(name: str, disk: Disk) -> Iterator[Finding]:
    """Report why a disk with a current copy does not have two copies that are in sync."""
    other, good = sorted(disk.record.hosts, key=disk.is_current)
    state = disk.state(other)
    command = "raftctl disks"
    if state == disks.CURRENT:
        if not all(report.view.is_peer_good for report in disk.reports.values()):
            cause = f"replication between {other} and {good} (port {disk.record.port}) is down"
            yield finding("replica-stale", name, cause, command, involved=[other, good])
        return
    cause = f"only {good} is known to have current data; the copy on {other} {disk.describe(other)}"
    if state == disks.DIVERGED:
        command = f"raftctl disks discard {quote(name)}"
        loss = (
            f"Discarding loses the writes that only {other} has. To keep them, first save an image"
            " of its device"
        )
        cause += f". {loss}"
        why = f"split-brain: {other} has writes that the current copy on {good} lacks. {loss}"
        yield finding("replica-diverged", name, why, command, other)
    elif state in {disks.FAILED, disks.ABSENT}:
        cause += f". {_ABOUT_DEVICE}"
        command = _add(name, disk)
    elif state == disks.STALE:
        command = "journalctl -e -k -g drbd"
    host = None if state in {disks.UNKNOWN, disks.SYNCING} else other
    yield finding("replica-stale", name, cause, command, host, involved=[good])


def _outage(name: str, disk: Disk) -> tuple[str, str]:
    """Return the cause and the next command for a disk without a current copy. The
    suggested command never discards data."""
    hosts = disk.record.hosts
    use = f"raftctl disks use {quote(name)}"
    if {disk.state(host) for host in hosts} <= {disks.BLANK, disks.ABSENT}:
        return f"{name} is blank. Initialize it on the host with the data", f"{use} --mkfs"
    listed = _listed_hosts(disk)
    cause = f"no responding host is known to have all writes to {name}"
    if len(listed) == 1:
        cause = f"only {listed[0]} is recorded as having all writes to {name}"
    cause += "".join(f"; the copy on {host} {disk.describe(host)}" for host in hosts)
    if any(disk.state(host) == disks.SYNCING for host in hosts):
        return f"{cause}. Wait for the resync", "raftctl disks"
    cause += ". Bring both hosts, their devices and the replication link back online"
    usable = [host for host, report in disk.reports.items() if report.view.has_data]
    if usable:
        cause += (
            f". If that is impossible, run `{use}` on {' or '.join(usable)} to accept the data loss"
        )
    return cause, "raftctl disks"

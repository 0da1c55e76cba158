"""`add` sets up this host's copy of a disk. It checks everything first, and is idempotent."""

from __future__ import annotations

import ipaddress
import itertools
import os
import re
import secrets
import socket
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urlsplit

from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure, refuse
from raftd.ha.base.plain_files import remove, text_of
from raftd.ha.cluster import discovery
from raftd.ha.disk import copy as copies
from raftd.ha.disk import directory, drbd
from raftd.ha.disk.copy import Copy
from raftd.ha.disk.device_names import stable_name
from raftd.ha.disk.devices import ID_PREFIX, check_blank_device, check_device
from raftd.ha.disk.drbd import HEADER, Drbd, run
from raftd.ha.disk.store import Store
from raftd.ha.disk.survey import survey
from raftd.ha.systemd import properties
from raftd.workloads import disk_rules as rules
from raftd.workloads.disks import Disk, Record

_FIRST_MINOR, _FIRST_PORT = 100, 7800
"""Resources that are set up manually usually have lower numbers."""


class Request(NamedTuple):
    device: str
    directory: str
    peer: str | None = None
    address: str | None = None
    peer_address: str | None = None
    port: int | None = None


def add(store: Store, request: Request) -> Copy:
    """Set up the copy, and return it. The caller holds the disk's lock. Raises Failure."""
    try:
        return _add(store, request)
    except Failure as failure:
        if failure.code != ExitCode.COMPARE_FAILED:
            raise
    return _add(store, request)  # The peer may have run the same command concurrently.


def _add(store: Store, request: Request) -> Copy:
    name, session = store.name, store.connection
    stored, before = store.read(), copies.find(name)
    others, status = survey(session)
    reports = others.pop(name).reports if name in others else {}
    if before is not None:
        stored = store.read_for(before)
    node = status.node
    members = {member.name: member.address for member in status.members}
    record = _with_request(stored or Record(), request, node, members)
    drbd.load_module()
    resources = _other_resources(name)
    record = _with_port(record, others, resources)
    taken = {*copies.minors(), *map(int, re.findall(r"\bminor (\d+)", resources))}
    minor = next(each for each in itertools.count(_FIRST_MINOR) if each not in taken)
    mount = run("systemd-escape", "--path", "--suffix=mount", record.directory).strip()
    path = os.path.realpath(discovery.find(session.node, session.socket))
    copy = Copy(name, node, path, request.device, before.minor if before else minor, mount, record)
    copy = copy._replace(stable_device=stable_name(request.device))
    _check_address(copy)
    if before is None:
        _check_directory(copy, others)
    disk = Disk(stored or record, reports, store.cluster)
    if set(disk.record.hosts) != set(record.hosts):
        _check_new_peer(copy, disk)
    found_id = check_device(copy, before, resources)
    if not found_id:
        check_blank_device(copy, disk)
    if stored is None:  # Existing data needs the same confirmation as after a restore.
        record = record._replace(
            id=found_id or ID_PREFIX + secrets.token_hex(4).upper(),
            secret=secrets.token_hex(16),
            cluster="" if found_id else store.cluster,
        )
    if set(record.current) - set(record.hosts):
        store.write_current(record, node)
    elif record != stored:
        store.write(record)
    copy = copy._replace(record=record)
    _install(copy, before, is_blank=not found_id)
    return copy


def _with_request(old: Record, request: Request, node: str, members: Mapping[str, str]) -> Record:
    """Return the record with the requested hosts, addresses, port and directory."""
    if old.hosts and node not in old.hosts:
        refuse(
            f"the disk already belongs to {' and '.join(old.hosts)}: to replace one of them, first"
            f" repeat `raftctl disks add` with `--peer {node}` on the other one"
        )
    if old.directory not in {"", request.directory}:
        refuse(f"the disk is mounted on {old.directory}: specify that directory on both hosts")
    peer = request.peer or (old.peer_of(node) if old.hosts else node)
    if peer == node:
        raise Failure("specify the member for the other copy with --peer", ExitCode.USAGE)
    if peer not in {*members, *old.hosts}:
        message = f'there is no member "{peer}": `raftctl members` lists them'
        raise Failure(message, ExitCode.NOT_FOUND)
    known = dict(zip(old.hosts, old.addresses, strict=True))
    requested = {node: request.address, peer: request.peer_address}
    ips = {}
    for host in sorted(requested):
        # The command's option takes precedence over the record, and that over the member's address.
        address = requested[host] or known.get(host) or urlsplit(members.get(host, "")).hostname
        ips[host] = _resolve(address, host)
    if ips[node] == ips[peer] or (":" in ips[node]) != (":" in ips[peer]):
        refuse(
            f"DRBD cannot connect {ips[node]} to {ips[peer]}: specify two different addresses of"
            " one family with --address and --peer-address"
        )
    return old._replace(
        directory=request.directory,
        hosts=tuple(ips),
        addresses=tuple(ips.values()),
        port=request.port or old.port,
        copies=tuple(sorted({*old.copies, node} & ips.keys())),
    )


def _resolve(address: str | None, host: str) -> str:
    try:
        found = socket.getaddrinfo(address, None, type=socket.SOCK_STREAM)
    except (OSError, UnicodeError):
        found = []
    for ip in sorted((ipaddress.ip_address(each[4][0]) for each in found), key=lambda a: a.version):
        if not (ip.is_loopback or ip.is_unspecified or (ip.version == 6 and ip.is_link_local)):
            return str(ip)
    raise Failure(
        f"{address or 'its address'} is not usable for replication to {host}: specify the hosts'"
        " IP addresses with --address and --peer-address",
        ExitCode.USAGE,
    )


def _other_resources(name: str) -> str:
    """Return the configuration of all other DRBD resources, in files or only in the kernel."""
    file = Path(f"{drbd.RESOURCES}/{name}.res")
    is_ours = text_of(str(file)).startswith(HEADER) or copies.find(name) is not None
    text = run("drbdsetup", "show", "all")
    try:
        text += run("drbdadm", "dump", "all")
    except Failure as failure:
        if "no resources defined" not in str(failure) and f"/{file.name}:" not in str(failure):
            raise
    text, count = re.subn(rf'(?ms)^resource "?{name}"? {{.*?^}}', "", text)
    if (count or file.exists()) and not is_ours:
        refuse(f"raftd did not create the existing DRBD resource {name}: choose another name")
    return text


def _with_port(record: Record, others: Mapping[str, Disk], resources: str) -> Record:
    taken = {each.record.port for each in others.values()}
    taken.update(map(int, re.findall(r":(\d+)\s*[;{]", resources)))
    if record.port in taken:
        refuse(f"another DRBD resource uses port {record.port}: specify --port on both hosts")
    free = next(each for each in itertools.count(_FIRST_PORT) if each not in taken)
    return record._replace(port=record.port or free)


def _check_address(copy: Copy) -> None:
    ip = copy.record.addresses[copy.record.hosts.index(copy.node)]
    try:
        with socket.socket(socket.AF_INET6 if ":" in ip else socket.AF_INET) as probe:
            probe.bind((ip, 0))
    except OSError:
        refuse(f"this host does not have the address {ip}: specify its address with --address")


def _check_directory(copy: Copy, others: Mapping[str, Disk]) -> None:
    path = copy.record.directory
    directory.check_unused(path)
    for name, (record, *_) in others.items():
        if copy.node in record.hosts and directory.overlaps(path, record.directory):
            refuse(f"the disk {name} already uses {record.directory}: choose another directory")
    unit = properties.value(copy.mount, "FragmentPath")
    if unit and not text_of(unit).startswith(HEADER):
        refuse(
            f"{unit} already defines a mount on {path}: remove that unit or its line in /etc/fstab,"
            " and run `systemctl daemon-reload`"
        )


def _check_new_peer(copy: Copy, disk: Disk) -> None:
    former, view = disk.record.peer_of(copy.node), copy.read_view()
    if view.is_connected or former in disk.reports:
        refuse(f"{former} still has a copy: run `raftctl disks remove {copy.name}` there first")
    if disk.record.since_ms and not rules.is_current(disk.listing(copy.node), view):
        refuse(
            f"{former} may have newer data than this host: if {former} is lost, run"
            f" `raftctl disks use {copy.name}` here first"
        )


def _install(copy: Copy, before: Copy | None, *, is_blank: bool) -> None:
    resource, view = Drbd(copy), copy.read_view()
    if is_blank:
        resource.down()
        copy.unmark("abandoned", "diverged")
        remove(copy.saved("unreadable"))
        resource.meta("create-md")
        resource.meta("write-dev-uuid", copy.record.id)
    elif before and before.peer != copy.peer and view.link not in {rules.DOWN, rules.STANDALONE}:
        Drbd(before).disconnect()  # The former peer must not be mistaken for the new one.
    resource.write_file()
    directory.write_unit(copy)
    copy.save()
    if view.disk == rules.DISKLESS:
        resource.up()
    else:
        resource.adjust()
    daemon = f"raftd-replica@{copy.name}.service"
    if copy.is_resync_paused():  # A new daemon tests the device immediately.
        run("systemctl", "try-restart", daemon, timeout_s=120)
    run("systemctl", "enable", "--now", daemon, timeout_s=120)
    run("sync", "--file-system", directory.UNITS, timeout_s=None)

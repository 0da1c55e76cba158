"""Decides which dependencies `raftctl units add` gives to the units of a set.

`of_group` is for a target that groups floating addresses, and `of_service` is for any other elected
unit. Both return directives, and write nothing.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from raftd.ha.base.failure import refuse
from raftd.ha.disk.copy import Copy
from raftd.ha.provision.directives import (
    AFTER,
    DESCRIPTION,
    REQUIRES,
    REQUIRES_MOUNTS_FOR,
    WANTS,
    Directive,
)
from raftd.ha.provision.ordering import without_cycles
from raftd.ha.provision.own_files import OwnFiles, refuse_foreign
from raftd.ha.provision.request import Request
from raftd.ha.systemd.unit import check_loaded, ip_of
from raftd.ha.systemd.unit_set import Graph, SetUnit


def of_group(name: str, addresses: Sequence[str], triggers: Sequence[str]) -> list[Directive]:
    """Return the contents of the target `name`, which starts these addresses and triggers."""
    directives = [Directive(DESCRIPTION, f"Floating addresses of {name.removesuffix('.target')}")]
    directives += [Directive(WANTS, address) for address in addresses]
    directives += [Directive(WANTS, trigger) for trigger in triggers]
    return directives


def of_service(
    request: Request,
    graph: Graph,
    members: Sequence[SetUnit],
    *,
    addresses: Sequence[str],
    triggers: Sequence[str],
    mount_points: Collection[str],
) -> dict[str, list[Directive]]:
    """Return the contents of the drop-in of each unit, starting with the elected unit. A list can
    be empty. Raises Failure if a requested disk cannot be used.

    The elected unit starts the `addresses` and `triggers`. `mount_points` are the directories of
    the disks that earlier commands have added, which the set keeps."""
    name = request.unit
    # With BindsTo=, systemd would stop a running service because it lacks the address so far.
    requires_addresses = [Directive(REQUIRES, address) for address in addresses]
    after_addresses = [Directive(AFTER, address) for address in addresses]
    wants_triggers = [Directive(WANTS, trigger) for trigger in triggers]
    drop_ins = {name: requires_addresses + after_addresses + wants_triggers}

    # Parts start before their wrapper or target, so each part needs its own dependencies.
    for part in _listeners(graph, members, addresses):
        drop_ins[part] = list(after_addresses)
    disk_users = [name, *_disk_using_parts(graph, members)]
    new_mount_points = {disk.record.directory for disk in request.disks}
    for directory in sorted(new_mount_points.union(mount_points)):
        for unit in disk_users:
            drop_ins.setdefault(unit, []).append(Directive(REQUIRES_MOUNTS_FOR, directory))

    drop_ins = without_cycles(name, graph, drop_ins)
    own = OwnFiles(name)
    for unit in disk_users:
        for disk in request.disks:
            if Directive(REQUIRES_MOUNTS_FOR, disk.record.directory) in drop_ins[unit]:
                _check_disk(graph, own, unit, disk)
    return drop_ins


def _listeners(graph: Graph, members: Sequence[SetUnit], addresses: Collection[str]) -> list[str]:
    """Return the parts that may listen on the addresses, such as the instances of PostgreSQL."""
    # An address starts after network.target. A part that precedes either cannot wait for it.
    network_units = {"network.target", *addresses}
    listeners = []
    for member in members:
        is_started_part = member.role == "part" and member.starts
        if not is_started_part or not _is_ordinary_service(member.name):
            continue
        if network_units.isdisjoint(graph[member.name].before):
            listeners.append(member.name)
    return listeners


def _disk_using_parts(graph: Graph, members: Sequence[SetUnit]) -> list[str]:
    """Return the parts and triggered services that may use the data on the set's disks."""
    services = []
    for member in members:
        if member.role not in {"part", "triggered"} or not _is_ordinary_service(member.name):
            continue
        # A replicated disk needs the network, so a service that precedes it cannot wait for one.
        if "network.target" not in graph[member.name].before:
            services.append(member.name)
    return services


def _is_ordinary_service(name: str) -> bool:
    """Return whether the unit is a service, other than that of a floating address."""
    return name.endswith(".service") and not ip_of(name)


def _check_disk(graph: Graph, own: OwnFiles, unit: str, disk: Copy) -> None:
    """Raise Failure if the command cannot make `unit` depend on the mount of `disk`."""
    mount = graph[disk.mount]
    check_loaded(disk.mount, mount.load)
    drop_in = own.drop_in(unit)
    if own.is_foreign(drop_in) and disk.mount not in graph[unit].requires:
        refuse_foreign(drop_in, f"lacks RequiresMountsFor={disk.record.directory}")
    if graph[unit].is_active and not mount.is_active:
        refuse(
            f"{unit} is running without the disk {disk.name}, whose mount would hide its"
            " files: first stop it, or move it to another host"
        )

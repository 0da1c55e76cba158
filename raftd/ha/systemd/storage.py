"""`find_storage` discovers a set's storage helpers and devices.

A storage helper is a service that checks, formats, grows, unlocks or activates the set's storage.
It may write to a disk that another host has mounted, so it needs a guard. It is not a member: it
has no lock, can differ between hosts, and may finish or be skipped.

A set's *stack* consists of its mounts, and of the devices, services and targets that provide them.
A unit *pulls* the units that it starts.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

from raftd.ha.systemd.devices import find_devices
from raftd.ha.systemd.storage_graph import (
    FILE_SYSTEM_TOOLS,
    MAPPERS,
    StorageGraph,
    is_device,
    path_of,
)
from raftd.ha.systemd.unit import Unit
from raftd.ha.systemd.unit_set import Graph, SetUnit, needed_mounts

HELPER = "storage helper"
"""The role of the units in `Storage.guarded`."""
_FOR_ALL_MOUNTS = ("systemd-quotacheck.service", "quotaon.service")
"""Debian 12 has no instances of these. They touch only mounted file systems, so sharing is safe."""


class Storage(NamedTuple):
    guarded: Sequence[SetUnit] = ()
    """The helpers that only this set needs, and the devices that they create. Without a guard on
    such a device, a start on a standby would wait for it until systemd's timeout."""
    shared: Mapping[str, str] = {}
    """Maps each other helper or created device to a set or running unit that also needs it."""
    devices: Sequence[str] = ()
    """The paths of the devices that must exist before the set starts."""
    early_services: Sequence[str] = ()
    """The services that prepare the mounts, but that the set's other units start."""

    @property
    def helpers(self) -> list[SetUnit]:
        """The guarded services, without the devices."""
        return [unit for unit in self.guarded if not is_device(unit.name)]

    @property
    def warnings(self) -> list[str]:
        """A warning for each helper that has no guard because it is shared."""
        return [
            f"its storage helper {name} can run without the lock, because {user} also needs it:"
            " give each of them its own helper, or put both in one set"
            for name, user in self.shared.items()
            if not is_device(name) and name not in _FOR_ALL_MOUNTS
        ]


def find_storage(
    units: Graph,
    members: Sequence[SetUnit],
    others: Mapping[str, Sequence[SetUnit]],
    previous: Sequence[SetUnit] = (),
) -> Storage:
    """Return the storage of the set with these `members`. `others` are this host's other sets, and
    `previous` is the last value of `Storage.guarded`."""
    if not members:
        return Storage()
    names = {member.name for member in members}
    elected = names | _names_in_sets(others)
    graph = StorageGraph(units, elected)
    stack = _stack(graph, names)
    started = {member.name for member in members if member.starts}
    devices = find_devices(graph, started, stack)
    # A helper whose dependency was removed must still stop with the set.
    for unit in previous:
        is_running = not is_device(unit.name) and not units[unit.name].has_ended
        if is_running and graph.may_provide(unit.name):
            stack.add(unit.name)

    # The helpers and the devices that they create get a guard, unless another unit needs them too.
    candidates = {name for name in stack - elected if _is_helper(graph, name)}
    users: dict[str, str] = {}
    if candidates:
        candidates |= {name for name in devices.created & stack if not graph.starts_at_boot(name)}
        users = _other_users(graph, stack, names, others)
    own = sorted(candidates - users.keys())
    return Storage(
        guarded=[SetUnit(name, HELPER, group=units[name].group) for name in own],
        shared={name: users[name] for name in sorted(candidates & users.keys())},
        devices=sorted(map(path_of, devices.expected)),
        early_services=_early_services(graph, started, stack),
    )


def _early_services(graph: StorageGraph, started: set[str], stack: set[str]) -> Sequence[str]:
    """Return the services of the stack that start with the set, but not with its mounts alone."""
    mounts = {name for name in started if name.endswith(".mount")}
    with_set = graph.units.pulled(started - mounts, ())
    with_mounts = graph.providers(mounts)
    services = [name for name in (stack & with_set) - with_mounts if name.endswith(".service")]
    return tuple(name for name in sorted(services) if graph.may_provide(name))


def in_stop_order(helpers: Sequence[SetUnit], units: Mapping[str, Unit]) -> list[SetUnit]:
    """Return the helpers in the reverse order of their start. They must be stopped one at a time,
    because systemd does not order helpers that only a device connects, as with LUKS on LVM."""

    def started_at(helper: SetUnit) -> float:
        unit = units[helper.name]
        # A helper that is still starting counts as the newest, so it stops first.
        return unit.since_s if unit.has_completed_start else math.inf

    return sorted(helpers, key=started_at, reverse=True)


def _names_in_sets(sets: Mapping[str, Sequence[SetUnit]]) -> set[str]:
    """Return the names of the members of all these sets."""
    names: set[str] = set()
    for members in sets.values():
        names.update(member.name for member in members)
    return names


def _stack(graph: StorageGraph, members: Collection[str]) -> set[str]:
    """Return the mounts that the members need, and the units that provide their storage."""
    mounts = {name for name in members if name.endswith(".mount")}
    mounts |= needed_mounts(graph.units, members)
    graph.prefetch(mounts)
    # A service can also use a raw device, or start a helper for its mount.
    pulled = graph.units.pulled(set(members) - mounts, ())
    known_helpers = {name for name in pulled if name.startswith(MAPPERS + FILE_SYSTEM_TOOLS)}
    raw_devices = {name for name in pulled if is_device(name) and name.startswith("dev-")}
    direct = {name for name in known_helpers | raw_devices if graph.may_provide(name)}
    stack = graph.providers(mounts | direct)

    def follows_mount(name: str) -> bool:
        return name not in mounts and any(graph.is_before(mount, name) for mount in mounts)

    def prepares_stack(service: str) -> bool:
        later = [name for name in stack if graph.is_before(service, name)]
        precedes_mounting = any(not follows_mount(name) for name in later)
        return precedes_mounting and graph.may_provide(service)

    # Any other service that the members start joins the stack if it is ordered before one of the
    # stack's units. Units that run only after a mount, such as systemd-growfs@, do not count.
    services = {name for name in pulled if name.endswith(".service")}
    while True:
        earlier = {service for service in services - stack if prepares_stack(service)}
        if not earlier:
            return stack
        stack |= graph.providers(earlier)


def _is_helper(graph: StorageGraph, name: str) -> bool:
    """Return whether a unit of the stack is a storage helper: a service that starts on demand, does
    not work for the whole host, and either can start or is still running."""
    if not name.endswith(".service") or not graph.may_provide(name) or graph.serves_host(name):
        return False
    unit = graph.units[name]
    return unit.load == "loaded" or not unit.has_ended


def _other_users(
    graph: StorageGraph,
    stack: set[str],
    members: set[str],
    others: Mapping[str, Sequence[SetUnit]],
) -> dict[str, str]:
    """Map the units that are needed outside the set to one unit that needs them."""
    # An outside user needs all of its providers, and another set needs its whole stack.
    users: dict[str, str] = {}
    for user in _outside_users(graph, stack, members):
        users |= dict.fromkeys(graph.providers([user]), user)
    # systemd forgets the units of a stopped set, so a helper's RequiredBy= would not list them.
    graph.prefetch(_names_in_sets(others))
    for root, other in others.items():
        names = {member.name for member in other}
        needed = _stack(graph, names) | graph.units.pulled(names, ())
        users |= dict.fromkeys(needed, root)
    return users


def _outside_users(graph: StorageGraph, stack: set[str], members: set[str]) -> list[str]:
    """Return the units that use a part of the stack, and do not stop with the set."""
    units = graph.units
    users: set[str] = set()
    for name in stack - members:
        if not graph.serves_host(name):
            users.update(units[name].pulled_by)
    units.load(users)
    # A unit can also use a provider through the device that the provider creates.
    devices = [name for name in users if is_device(name)]
    for device in devices:
        users.update(units[device].pulled_by)
    users -= stack | units.pulled(members, ())
    units.load(users)

    def keeps_running(name: str) -> bool:
        unit = units[name]
        if is_device(name) or name.startswith(FILE_SYSTEM_TOOLS):
            return False
        if not unit.path:  # This is typically a container's mount of the set's own file system.
            return False
        stops_with_set = not members.isdisjoint(unit.requires)
        return unit.is_active and not stops_with_set

    outside_mounts = {name for name in stack - members if name.endswith(".mount")}
    running_users = {name for name in users if keeps_running(name)}
    return sorted(outside_mounts | running_users)

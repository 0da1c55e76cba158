"""`find_devices` tells the devices that a set needs from those that it creates when it starts.

Units do not declare which devices they create. A service may create the device of a mount if it
starts for that mount, and waits neither for the mount nor for the device.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import NamedTuple

from raftd.ha.systemd.storage_graph import (
    FILE_SYSTEM_TOOLS,
    MAPPERS,
    StorageGraph,
    is_device,
    path_of,
    reachable,
)
from raftd.ha.systemd.unit import unescaped

_LOGICAL_VOLUME = re.compile(r"/dev/mapper/.+-.+|/dev/(?!disk/|mapper/)[^/]+/[^/]+")
"""Matches the paths of an LVM volume: /dev/mapper/GROUP-VOLUME and /dev/GROUP/VOLUME."""
_NAMED_BY_CONTENT = ("/dev/disk/by-uuid/", "/dev/disk/by-label/", "/dev/disk/by-id/dm-uuid-CRYPT")
"""These paths do not reveal which disk or volume they lead to."""


class Devices(NamedTuple):
    expected: set[str]
    """The device units that must exist before the set starts."""
    created: set[str]
    """The device units that a service may create during the set's start."""


def find_devices(graph: StorageGraph, started: Collection[str], stack: Collection[str]) -> Devices:
    """Classify the devices that the members in `started` require. `stack` has the units that
    provide the set's storage."""

    def requirements(name: str) -> set[str]:
        return _own_requirements(graph, name, started, stack)

    def is_consumer(name: str) -> bool:
        # A consumer uses storage: it is a mount, or any other unit that does not provide storage.
        is_provider = name in stack or is_device(name)
        return name.endswith(".mount") or not is_provider

    consumers = {name for name in reachable(started, requirements) if is_consumer(name)}

    def required_providers(name: str) -> set[str]:
        return requirements(name) - consumers

    needed: set[str] = set()
    created: set[str] = set()
    for consumer in sorted(consumers):
        providers = reachable([consumer], required_providers)
        devices = {name for name in providers if is_device(name) and graph.may_provide(name)}
        if not devices:
            continue
        needed |= devices
        preparations = _preparations(graph, consumer, started, stack)
        for device in devices:
            candidates = preparations
            if _LOGICAL_VOLUME.fullmatch(path_of(device)):
                # One service often activates the volumes of several mounts.
                candidates = preparations.union(stack)
            if any(_may_create(graph, name, device, consumer, candidates) for name in candidates):
                created.add(device)
    return Devices(expected=needed - created, created=created)


def _own_requirements(
    graph: StorageGraph, name: str, started: Collection[str], stack: Collection[str]
) -> set[str]:
    """Return the requirements of `name` whose devices matter for the set's start: devices, units in
    `started` or `stack`, and other services and mounts that the host is not yet running."""
    requirements = set()
    for required in graph.requirements(name) - {"-.mount"}:
        is_own = required in started or required in stack or is_device(required)
        is_service_or_mount = required.endswith((".service", ".mount"))
        if is_own or (is_service_or_mount and not graph.units[required].is_active):
            requirements.add(required)
    return requirements


def _preparations(
    graph: StorageGraph, consumer: str, started: Collection[str], stack: Collection[str]
) -> set[str]:
    """Return `consumer` and the units that the set starts in preparation for it.

    These are the consumer's own providers, and two kinds of further services with their providers:
    those that are ordered before the consumer or one of its providers, and mappers (such as
    systemd-cryptsetup@) that a member other than a mount starts directly."""
    preparations = graph.providers([consumer])
    # Units that start after the consumer do not count. For example, Debian 12 has one quota check
    # for all mounts, which is ordered after the file system check of every other mount too.
    not_after_consumer = [name for name in preparations if not graph.is_before(consumer, name)]
    members = [name for name in started if not name.endswith(".mount")]
    candidates = graph.units.pulled(members, ()).union(stack)
    for name in sorted(candidates):
        if not name.endswith(".service") or not graph.may_provide(name):
            continue
        is_started_by_member = any(name in graph.units[member].pulls for member in members)
        is_earlier = any(graph.is_before(name, later) for later in not_after_consumer)
        if is_earlier or (is_started_by_member and name.startswith(MAPPERS)):
            preparations |= graph.providers([name])
    return preparations


def _may_create(
    graph: StorageGraph, service: str, device: str, consumer: str, nearby: set[str]
) -> bool:
    """Return whether `service` could create the `device` that the unit `consumer` needs. Only
    dependencies on the units in `nearby` are followed."""
    if not service.endswith(".service") or service.startswith(FILE_SYSTEM_TOOLS):
        return False
    unit = graph.units[service]
    if unit.load != "loaded":
        return False
    if unit.is_active and graph.serves_host(service):  # The set's start will not run it again.
        return False

    def awaited_by(name: str) -> set[str]:
        earlier = {other for other in nearby if graph.is_before(other, name)}
        return earlier | (graph.requirements(name) & nearby)

    awaited = reachable([service], awaited_by)
    if device in awaited or consumer in awaited:  # It starts only when the device exists.
        return False
    if service.startswith(MAPPERS):
        return _may_map(graph, service, device)
    return True  # Nothing is known about what any other service does.


def _may_map(graph: StorageGraph, mapper: str, device: str) -> bool:
    """Return whether a service such as systemd-cryptsetup@VOLUME could create the device. It
    creates only VOLUME, but that volume has several paths, and can contain logical volumes."""
    if mapper in graph.units[device].pulls:
        return True
    path = path_of(device)
    volume = unescaped(mapper.partition("@")[2])
    if path in {f"/dev/mapper/{volume}", f"/dev/disk/by-id/dm-name-{volume}"}:
        return True
    return path.startswith(_NAMED_BY_CONTENT) or bool(_LOGICAL_VOLUME.fullmatch(path))

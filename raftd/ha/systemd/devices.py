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
    reachable,
)
from raftd.ha.systemd.unit import unescaped

_LOGICAL_VOLUME = re.compile(r"/dev/mapper/.+-.+|/dev/(?!disk/|mapper/)[^/]+/[^/]+")
_NAMED_BY_CONTENT = ("/dev/disk/by-uuid/", "/dev/disk/by-label/", "/dev/disk/by-id/dm-uuid-CRYPT")


class Devices(NamedTuple):
    expected: set[str]
    """The device units that must exist before the set starts."""
    created: set[str]


def path_of(device: str) -> str:
    return f"/{unescaped(device)}"


def find_devices(graph: StorageGraph, started: Collection[str], stack: Collection[str]) -> Devices:
    """Classify the devices that the members in `started` require. `stack` has the units that
    provide the set's storage."""

    def requirements(name: str) -> set[str]:
        """Return the required units, except those that the host is already running for itself."""
        names = graph.requirements(name) - {"-.mount"}
        own = {other for other in names if other in started or other in stack or is_device(other)}
        outside = [other for other in names - own if other.endswith((".service", ".mount"))]
        return own.union(other for other in outside if not graph.units[other].is_active)

    def is_consumer(name: str) -> bool:
        return name.endswith(".mount") or not (name in stack or is_device(name))

    consumers = set(filter(is_consumer, reachable(started, requirements)))
    needed: set[str] = set()
    created: set[str] = set()
    for consumer in sorted(consumers):
        below = reachable([consumer], lambda name: requirements(name) - consumers)
        devices = {name for name in below if is_device(name) and graph.may_provide(name)}
        if not devices:
            continue
        needed |= devices
        preparations = _preparations(graph, consumer, started, stack)
        for device in devices:
            # One service often activates the volumes of several mounts.
            is_volume = _LOGICAL_VOLUME.fullmatch(path_of(device))
            candidates = preparations.union(stack) if is_volume else preparations
            if any(_may_create(graph, name, device, consumer, candidates) for name in candidates):
                created.add(device)
    return Devices(needed - created, created)


def _preparations(
    graph: StorageGraph, consumer: str, started: Collection[str], stack: Collection[str]
) -> set[str]:
    """Return `consumer` and the units that the set starts in preparation for it."""
    providers = graph.providers([consumer])
    # Debian 12 has one quota check for all mounts, which is ordered after every file system check.
    prepared = [name for name in providers if not graph.is_before(consumer, name)]
    services = [name for name in started if not name.endswith(".mount")]
    for name in sorted(graph.units.pulled(services, ()).union(stack)):
        if not name.endswith(".service") or not graph.may_provide(name):
            continue
        is_for_set = any(name in graph.units[service].pulls for service in services)
        is_earlier = any(graph.is_before(name, later) for later in prepared)
        if is_earlier or (is_for_set and name.startswith(MAPPERS)):
            providers |= graph.providers([name])
    return providers


def _may_create(
    graph: StorageGraph, service: str, device: str, consumer: str, nearby: set[str]
) -> bool:
    if not service.endswith(".service") or service.startswith(FILE_SYSTEM_TOOLS):
        return False
    unit = graph.units[service]
    if unit.load != "loaded" or (unit.is_active and graph.serves_host(service)):
        return False

    def awaited_by(name: str) -> set[str]:
        earlier = {other for other in nearby if graph.is_before(other, name)}
        return earlier | (graph.requirements(name) & nearby)

    if not reachable([service], awaited_by).isdisjoint({device, consumer}):
        return False
    if not service.startswith(MAPPERS) or service in graph.units[device].pulls:
        return True
    path = path_of(device)
    volume = unescaped(service.partition("@")[2])
    if path in {f"/dev/mapper/{volume}", f"/dev/disk/by-id/dm-name-{volume}"}:
        return True
    return path.startswith(_NAMED_BY_CONTENT) or bool(_LOGICAL_VOLUME.fullmatch(path))

"""`setup_of` describes a set on this host in the terms of the set's record."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from raftd.ha.local.settings import Settings
from raftd.ha.systemd.mounts import Mounts, mount_point
from raftd.ha.systemd.unit import ip_of
from raftd.ha.systemd.unit_set import SetUnit
from raftd.workloads.set_records import CONTAINERS, EXCLUSIVE, FENCE, Setup


def setup_of(
    members: Iterable[SetUnit],
    mounts: Mounts,
    settings: Settings,
    uuids: Mapping[str, str],
    *,
    hazards: Iterable[str],
    local_data: Iterable[str],
) -> Setup:
    """Return the setup of a set. `uuids` has the known UUIDs of its mounts.

    `hazards` are those that fencing does not remove. A shared disk that another set needs too
    cannot move, so it is always a hazard, and counts as local data."""
    safeguards = []
    if settings.check is not None and settings.check.exclusive:
        safeguards.append(EXCLUSIVE)
    if settings.margins.fences:
        safeguards.append(FENCE)
    ips = {ip_of(member.name) for member in members if member.starts}
    return Setup(
        mounts={mount: uuids.get(mount, "") for mount in mounts.required},
        host_mounts={mount: uuids.get(mount, "") for mount in mounts.of_host},
        safeguards=tuple(safeguards),
        addresses=tuple(sorted(ips - {""})),
        hazards=tuple(sorted({*hazards, *mounts.contested})),
        local_data=(*local_data, *map(mount_point, mounts.contested)),
        moving=tuple(map(mount_point, mounts.moving)),
    )


def hazards_of(
    mounts: Mounts, foreign_disks: Collection[str], container_problems: Collection[str]
) -> tuple[str, ...]:
    """Return what raftd cannot be sure to stop in time without fencing."""
    hazards = {*mounts.disks, *foreign_disks}
    if container_problems:
        hazards.add(CONTAINERS)
    return tuple(sorted(hazards))

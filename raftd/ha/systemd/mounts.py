"""`find_mounts` classifies the mounts of a set, for the set's record and for its stop.

A *shared disk* is a writable file system on a block device that only one host may mount. Replicated
disks have their own records and their own release, so they occur only in `Mounts.moving`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from typing import NamedTuple

from raftd.ha.systemd.unit import DISK, unescaped
from raftd.ha.systemd.unit_set import (
    Graph,
    SetUnit,
    is_bind_mount,
    is_replicated,
    is_shared_disk,
    needed_mounts,
)

_DRBD = ("dev-drbd", "drbd@", "drbd-promote@")


class Mounts(NamedTuple):
    """Each field has the names of mount units."""

    required: Sequence[str] = ()
    """The mounts that start with the set."""
    of_host: Sequence[str] = ()
    """The mounts that the set requires, but that this host mounts at boot."""
    disks: Sequence[str] = ()
    """The shared disks that are members of the set, including those that only a side job needs."""
    contested: Sequence[str] = ()
    """The shared disks that stay mounted when the set stops, because another set needs them too."""
    identifiable: Sequence[str] = ()
    """The mounts among `required` and `of_host` whose file systems can be compared."""
    moving: Sequence[str] = ()
    """The mounts whose contents move with the set."""


def find_mounts(graph: Graph, members: Sequence[SetUnit]) -> Mounts:
    """Classify the mounts that the set with these members needs."""
    own = _only_mounts(member.name for member in members)
    others = [member for member in members if member.role != "mount"]
    started = [member.name for member in others if member.starts]
    at_start = _only_mounts(needed_mounts(graph, started))
    needed = own | _only_mounts(needed_mounts(graph, [member.name for member in others]))

    pulled: set[str] = set()
    for name in (*started, *at_start):
        pulled |= _only_mounts(graph[name].pulls)
    pulled -= {"-.mount", *needed}
    graph.load(pulled)
    of_host = {name for name in pulled if graph[name].load == "loaded"}

    required = {name for name in at_start if not is_replicated(graph[name])}
    disks = {name for name in needed | of_host if is_shared_disk(graph, name)}
    contested = (disks & needed) - own
    # A bind mount moves data only if it shows a directory of another mount that does.
    moving = {name for name in needed - contested if not is_bind_mount(graph, name)}
    moving |= {name for name in needed - contested if not moving.isdisjoint(graph[name].requires)}
    return Mounts(
        required=sorted(required),
        of_host=sorted(of_host),
        disks=sorted(disks & own),
        contested=sorted(contested),
        identifiable=sorted(disks & (required | of_host)),
        moving=sorted(moving),
    )


def _only_mounts(names: Iterable[str]) -> set[str]:
    return {name for name in names if name.endswith(".mount")}


def mount_point(mount: str) -> str:
    return f"/{unescaped(mount)}"


def without_replicated_disk(graph: Graph, names: Collection[str]) -> list[str]:
    """Return the units that do not require one of raftd's replicated disks."""
    return [
        name for name in names if not any(unit.startswith(DISK) for unit in graph[name].requires)
    ]


def foreign_disks(graph: Graph, names: Collection[str]) -> set[str]:
    """Return the units that depend on DRBD, but not on one of raftd's replicated disks."""
    plain_units = without_replicated_disk(graph, names)
    return {
        name for name in plain_units if any(unit.startswith(_DRBD) for unit in graph[name].pulls)
    }

"""Finds the units that would mount a set's disk as soon as `raftctl units remove` has deleted the
guards, such as the service of a backup timer."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from shlex import join

from raftd.ha.systemd.unit import TRIGGERS, Unit
from raftd.ha.systemd.unit_set import Graph, is_replicated, is_shared_disk


def risks(graph: Graph, members: Collection[str]) -> Iterator[str]:
    """Describe each unit outside the set that would start automatically and mount one of the
    set's disks, and the remedy. `members` are the units of the set."""
    for mount in _disk_mounts(graph, members):
        stopped = {*members, mount}
        for user in graph[mount].pulled_by:
            if user in stopped:
                continue
            triggers = [name for name in graph[user].triggered_by if name not in stopped]
            is_armed = any(name.endswith(TRIGGERS) and graph[name].is_active for name in triggers)
            if is_armed or graph.starts_at_boot(user, stopped):
                yield f"{user} would mount {mount}, so {_remedy(graph, user, triggers)}"


def _remedy(graph: Graph, user: str, triggers: Collection[str]) -> str:
    """Return how to keep the unit `user` from mounting a disk."""
    starters = [name for name in triggers if graph[name].is_enabled or graph[name].is_active]
    if graph[user].is_enabled:
        starters.append(user)
    if not starters:
        return "remove its dependency on that mount"
    return f"run `systemctl disable --now {join(starters)}`, or remove its dependency on that mount"


def _disk_mounts(graph: Graph, members: Collection[str]) -> list[str]:
    """Return the mounts of block devices that only the set's holder should have."""
    mounts = {name for name in members if name.endswith(".mount")}
    # A mount leaves the set when an enabled service needs it, although the holder may still use it.
    for member in members:
        needed = [name for name in graph[member].pulls if name.endswith(".mount")]
        mounts.update(name for name in needed if not _is_mounted_by_host(graph[name]))
    return [
        name for name in sorted(mounts) if is_shared_disk(graph, name) or is_replicated(graph[name])
    ]


def _is_mounted_by_host(mount: Unit) -> bool:
    """Return whether the host has the mount already, or has set it up for boot or an automount."""
    is_wanted_by_target = any(name.endswith("-fs.target") for name in mount.pulled_by)
    return mount.is_active or mount.is_enabled or is_wanted_by_target or bool(mount.triggered_by)

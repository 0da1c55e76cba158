"""Records which services use a disk (see raftd.workloads.disk_users). Functions raise Failure."""

from __future__ import annotations

from raftd.client import calls
from raftd.client.values import Item
from raftd.ha.disk.store import Store
from raftd.ha.local.files import Files
from raftd.ha.systemd.unit import query
from raftd.ha.systemd.unit_set import Graph, discover, disks_in
from raftd.workloads import disk_users, keys


def record(store: Store, *, promotes: bool = False) -> list[str]:
    """Write the missing entries for this host's sets, and return their elected units.

    A caller that `promotes` the disk cannot wait until an agent has noticed a new dependency. The
    saved set of a stopped agent is ignored, because nothing keeps it up to date."""
    name = store.name
    files = Files("")
    managed = [unit for unit in files.elected() if unit in files.registered() or Files(unit).hold()]
    candidates = [unit for unit in managed if name in disks_in(files.members(unit))]
    graph = None
    if promotes and managed and not candidates:
        # No saved set has the disk, so systemd is asked for the current dependencies of each set.
        graph = Graph(query, files.hints())
        candidates = managed
    written = []
    for unit in candidates:
        key, item = entry(store, unit)
        # The set is read after the entry. An older set could still have a disk whose entry
        # `raftctl disks separate` has deleted since, and this function would restore that entry.
        members = discover(graph, unit) if graph else files.members(unit)
        disks_of_set = disks_in(members)
        recorded = {}
        if item:
            recorded[name] = item.value.decode(errors="replace")
        if name in disk_users.lacking(disks_of_set, recorded):
            store.do(calls.put(key, disks_of_set[name], None))
            written.append(unit)
    return written


def entry(store: Store, unit: str) -> tuple[str, Item | None]:
    """Return the key of a unit's entry, and its item if it exists."""
    key = keys.disks_of(unit) + store.name
    return key, store.do(calls.get(key, None, stale=False))

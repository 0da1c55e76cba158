"""Records which services use a disk (see raftd.workloads.disk_users). Functions raise Failure.

A failover waits for `record`, so this module does not load the typed client library.
"""

from __future__ import annotations

from typing import Any

from raftd.client.protocol import KV
from raftd.ha.cluster.encoding import from_wire, wire
from raftd.ha.disk.store import Store
from raftd.ha.local.files import Files
from raftd.ha.systemd.unit import query
from raftd.ha.systemd.unit_set import Graph, discover, disks_in
from raftd.workloads import disk_users, keys


def record(store: Store, *, promotes: bool = False) -> list[str]:
    """Write the missing entries for this host's sets, and return their elected units.

    A caller that `promotes` the disk cannot wait until an agent has noticed a new dependency. The
    saved set of a stopped agent is ignored, because nothing keeps it up to date."""
    name, files, written = store.name, Files(""), []
    managed = [each for each in files.elected() if each in files.registered() or Files(each).hold()]
    saved = [each for each in managed if name in disks_in(files.members(each))]
    graph = Graph(query, files.hints()) if promotes and managed and not saved else None
    for unit in managed if graph else saved:
        key, item = entry(store, unit)
        # The set must be newer than the entry, or this could undo `separate`.
        own = disks_in(discover(graph, unit) if graph else files.members(unit))
        known = {name: from_wire(item["value"]).decode(errors="replace")} if item else {}
        if name in disk_users.lacking(own, known):
            store.call(f"{KV}.Put", changes=True, key=key, value=wire(own[name].encode()))
            written.append(unit)
    return written


def entry(store: Store, unit: str) -> tuple[str, dict[str, Any] | None]:
    """Return the encoded key of a unit's entry, and its item if it exists."""
    key = wire(f"{keys.disks_of(unit)}{store.name}".encode())
    items = store.call(f"{KV}.Range", prefix=key, limit=1)["items"]
    return key, next((each for each in items if each["key"] == key), None)

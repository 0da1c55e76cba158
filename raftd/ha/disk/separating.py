"""Deletes the entries of a disk (see raftd.workloads.disk_users). Functions raise Failure."""

from __future__ import annotations

from collections.abc import Callable

from raftd.client.protocol import KV
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure, refuse
from raftd.ha.cluster.encoding import wire
from raftd.ha.cluster.keys import below
from raftd.ha.cluster.survey import units
from raftd.ha.disk.store import Store
from raftd.ha.disk.survey import survey
from raftd.ha.disk.users import entry
from raftd.workloads import agents, keys
from raftd.workloads.disks import unit_of
from raftd.workloads.status import Status


def forget(store: Store) -> None:
    """Delete all entries of the disk."""
    for each in below(store.session, keys.DISK_USERS):
        if each.partition("/")[2] == store.name:
            store.call(f"{KV}.Delete", changes=True, key=wire(f"{keys.DISK_USERS}{each}".encode()))


def separate(store: Store, unit: str, confirm: Callable[[str], None]) -> str:
    """Delete the entry of one unit, and return a message."""
    name, (key, item) = store.name, entry(store, unit)
    if item is None:
        listing = f"`raftctl kv range {keys.DISK_USERS}` lists the disks of each service"
        raise Failure(f"{unit} does not use a disk named {name}: {listing}", ExitCode.NOT_FOUND)
    loss = f"{unit} will be able to start without the data on {name}."
    for host in _check_unused(store, unit):
        loss += f" {host} has no running agent: if one starts there with the disk, it undoes this."
    confirm(loss)
    _check_unused(store, unit)
    change = {"compare": [{"key": key, "modified": item["modified"]}], "then": [{"delete": key}]}
    if not store.call(f"{KV}.Txn", changes=True, **change)["succeeded"]:
        refuse(f"a host has just used {name} for {unit}: check `raftctl units`, and try again")
    return f"{unit} no longer needs the disk {name}, which keeps its data"


def _check_unused(store: Store, unit: str) -> list[str]:
    """Refuse if an agent may use the disk. Return the hosts that have a copy but no agent."""
    name, session = store.name, store.session
    if f"{Status.PART}{unit}" in below(session, f"{keys.UNITS}{unit_of(name)}/").values():
        refuse(f"{unit} is using {name}: first run `raftctl units remove` for it on each host")
    queue, reports = units(session).get(unit, []), below(session, keys.AGENTS)
    for each in queue:
        key = keys.report_of(unit, each.lease).removeprefix(keys.AGENTS)
        report = agents.decode(reports.get(key, ""))
        if not report.units:
            refuse(f"the agent on {each.node} has not reported its set: stop or upgrade it")
        if name in report.disks or unit_of(name) in report.units:
            refuse(
                f"{unit} still needs {name} on {each.node}: run `raftctl units remove` for it"
                " there, or delete its RequiresMountsFor= and reload systemd"
            )
    found = survey(session)[0]
    copies = found[name].record.copies if name in found else ()
    return sorted(set(copies) - {each.node for each in queue})

"""Deletes the entries of a disk (see raftd.workloads.disk_users). Functions raise Failure."""

from __future__ import annotations

from collections.abc import Callable

from raftd.client.values import Delete
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure, refuse
from raftd.ha.cluster import conditional
from raftd.ha.cluster.keys import below, revisions
from raftd.ha.cluster.survey import units
from raftd.ha.disk.store import Store
from raftd.ha.disk.survey import survey
from raftd.ha.disk.users import entry
from raftd.workloads import agents, keys
from raftd.workloads.disks import unit_of
from raftd.workloads.status import QueueStatus


def entries_of(store: Store) -> dict[str, int]:
    """Return the keys of all entries of the disk, each with the revision of its last change."""
    entries = revisions(store.connection, keys.DISK_USERS)
    return {key: modified for key, modified in entries.items() if key.endswith(f"/{store.name}")}


def separate(store: Store, unit: str, confirm: Callable[[str], None]) -> str:
    """Delete the entry of one unit, and return a message."""
    name = store.name
    key, item = entry(store, unit)
    if item is None:
        listing = f"`raftctl kv range {keys.DISK_USERS}` lists the disks of each service"
        raise Failure(f"{unit} does not use a disk named {name}: {listing}", ExitCode.NOT_FOUND)
    loss = f"{unit} will be able to start without the data on {name}."
    for host in _check_unused(store, unit):
        loss += f" {host} has no running agent: if one starts there with the disk, it undoes this."
    confirm(loss)
    _check_unused(store, unit)  # An agent may have begun to use the disk during the confirmation.
    if not conditional.write(store.connection, {key: item.modified}, Delete(key)):
        refuse(f"a host has just used {name} for {unit}: check `raftctl units`, and try again")
    return f"{unit} no longer needs the disk {name}, which keeps its data"


def _check_unused(store: Store, unit: str) -> list[str]:
    """Refuse if an agent may use the disk. Return the hosts that have a copy but no agent."""
    name = store.name
    session = store.connection
    statuses_in_disk_queue = below(session, f"{keys.UNITS}{unit_of(name)}/").values()
    if f"{QueueStatus.PART}{unit}" in statuses_in_disk_queue:
        refuse(f"{unit} is using {name}: first run `raftctl units remove` for it on each host")
    queue = units(session).get(unit, [])
    reports = below(session, keys.AGENTS)
    for agent in queue:
        key = keys.report_of(unit, agent.lease).removeprefix(keys.AGENTS)
        report = agents.decode(reports.get(key, ""))
        if not report.units:
            refuse(f"the agent on {agent.node} has not reported its set: try again, or stop it")
        if name in report.disks or unit_of(name) in report.units:
            refuse(
                f"{unit} still needs {name} on {agent.node}: run `raftctl units remove` for it"
                " there, or delete its RequiresMountsFor= and reload systemd"
            )
    disks, _ = survey(session)
    hosts_with_copy = disks[name].record.copies if name in disks else ()
    hosts_with_agent = {agent.node for agent in queue}
    return sorted(set(hosts_with_copy) - hosts_with_agent)

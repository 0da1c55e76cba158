"""Applies the plan of `raftctl units add` or `set`, and observes the result. Raises Failure."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from raftd.ha.base.failure import Failure
from raftd.ha.base.programs import JOB_S, ProgramFailed, run
from raftd.ha.cluster import records, survey
from raftd.ha.cluster.connection import NodeConnection
from raftd.ha.local.files import Files
from raftd.ha.local.settings import are_addresses
from raftd.ha.provision.own_files import OwnFiles
from raftd.ha.provision.plan import Plan, agent_unit
from raftd.ha.provision.safety import Safety
from raftd.ha.provision.trials import is_up
from raftd.ha.systemd import properties
from raftd.ha.systemd.storage import find_storage
from raftd.ha.systemd.unit import query
from raftd.ha.systemd.unit_set import Graph, lock_names, mount_users
from raftd.workloads import agents
from raftd.workloads.disks import SYNCING
from raftd.workloads.services import Candidate
from raftd.workloads.set_records import Risk
from raftd.workloads.status import QueueStatus

TIMEOUT_S = 20.0
"""How long a command waits for an agent to act."""
_FIRST_PROBE_S = 3.0
"""A new agent publishes `QueueStatus.UNFIT` until its first probe has passed."""
_RECORD_S = 15.0
"""Long enough for a new holder's three inspections, and for the write of the set's record."""


def systemctl(*words: str) -> None:
    """Run systemctl with a timeout that allows for a slow start or stop. Raises Failure."""
    run("systemctl", *words, timeout_s=JOB_S)


def current_graph(name: str, *, may_reload: bool) -> Graph:
    """Return this host's units. With `may_reload`, first reload systemd if the files of the unit
    `name` have changed, because edits that are loaded later would escape the validation."""
    if may_reload and properties.value(name, "NeedDaemonReload") == "yes":
        systemctl("daemon-reload")
    return Graph(query, Files(name).hints())


def polls(seconds: float = TIMEOUT_S) -> Iterator[float]:
    """Yield the elapsed time at short intervals, for this long."""
    began = time.monotonic()
    while (elapsed_s := time.monotonic() - began) < seconds:
        yield elapsed_s
        time.sleep(0.1)


def apply(plan: Plan, graph: Graph, *, is_standby: bool) -> None:
    """Write the plan's files, enable the agent, and start or reload it. `is_standby` means that
    another host already has the lock."""
    own = OwnFiles(plan.unit)
    agent = agent_unit(plan.unit)
    with own.changing():
        # The command can be interrupted at any step. No agent may start without its settings, so
        # they come first. No service may start an unguarded address, so the drop-ins come last.
        needed_by_agent = {own.settings, own.target}
        for path, text in plan.writes.items():
            if path in needed_by_agent:
                own.write(path, text)
        _save_set(plan, graph)
        systemctl("enable", "--no-reload", "--", agent)
        for path, text in plan.writes.items():
            if path not in needed_by_agent:
                own.write(path, text)
        for path in plan.deletes:
            own.delete(path)
        _disable(plan.disables, own.target.parent)
        systemctl("daemon-reload")

        if plan.has_agent:
            _stop_former_addresses(plan)
            systemctl("reload", "--", agent)
            return
        stop(plan.former)
        _save_set(plan, graph, without=plan.former)
        if plan.starts_agent:
            if is_standby:  # The agent would allow only the time of an emergency stop.
                stop([member.name for member in plan.members if member.role != "mount"])
            _start_agent(agent)


def _save_set(plan: Plan, graph: Graph, without: Sequence[str] = ()) -> None:
    """Save the set with its storage, so that the next reload of systemd guards all of its units.
    Members that leave the set stay in the saved list, unless they are in `without`."""
    files = Files(plan.unit)
    not_leaving = {*plan.names, *without}
    leaving = [member for member in files.members() if member.name not in not_leaving]
    try:
        for _ in polls():  # `save` returns False if another set has changed at the same time.
            if files.save(plan.members + leaving, files.other_sets()):
                break
        files.save_users(mount_users(graph, plan.members))
        storage = find_storage(graph, plan.members, files.other_sets(), files.storage_units())
        files.save_storage(storage)
        if not files.is_registered() and not files.permits():
            # An agent that was disabled has left the guard open. Deleting the file closes it.
            OwnFiles(plan.unit).permit.unlink(missing_ok=True)
    except OSError as error:
        raise Failure(f"cannot save the set of {plan.unit}: {error}") from None


def _disable(units: Sequence[str], directory: Path) -> None:
    """Disable units, whether they are enabled permanently or only until the next boot.

    If a unit file in `directory` is a link to a file elsewhere, systemctl also deletes that link,
    and the unit would no longer exist. Such links are therefore restored."""
    if not units:
        return
    link_targets = {}
    for unit in units:
        template = re.sub(r"@.*\.", "@.", unit)  # The file of a@b.service can be a@.service.
        for path in (directory / unit, directory / template):
            if path.is_symlink():
                link_targets[path] = path.readlink()
    try:
        systemctl("disable", "--no-reload", "--runtime", "--", *units)
        systemctl("disable", "--no-reload", "--", *units)
    finally:
        for path, target in link_targets.items():
            with suppress(FileExistsError):
                path.symlink_to(target)


def stop(units: Sequence[str]) -> None:
    """Stop those of the units that are running."""
    if not units:
        return
    running = [unit.id for unit in query(units) if not unit.has_ended]
    if running:
        systemctl("stop", "--", *running)


def _start_agent(agent: str) -> None:
    """Start the agent's service. If that fails, raise Failure with the agent's own explanation."""
    try:
        systemctl("start", "--", agent)
    except ProgramFailed as error:
        reason = properties.value(agent, "StatusText")
        raise Failure(f"cannot start {agent}: {reason or error}") from None


def _stop_former_addresses(plan: Plan) -> None:
    """Wait until the running agent has noticed which addresses left the set, and stop them.

    The agent would treat an earlier stop as a failure of the set. The stop cannot wait until after
    the agent's reload either, because the agent would then no longer supervise the addresses."""
    for _ in polls():
        leaving = [member for member in Files(plan.unit).members() if member.name not in plan.names]
        addresses = [member for member in leaving if member.role == "address"]
        # The agent saves the set again when it notices, without starting these addresses.
        if not any(address.starts for address in addresses):
            stop([address.name for address in addresses])
            return
    raise Failure(f"the agent of {plan.unit} has not noticed the change: see `raftctl doctor`")


def holders_data(
    connection: NodeConnection, plan: Plan, safety: Safety, holder: Candidate, node: str
) -> list[str]:
    """Return the directories in which the holder keeps local data. `node` is this host's node.

    If this host is the holder, its processes are examined directly. Otherwise, or if that finds
    nothing, the result comes from the report of the holder's agent."""
    if are_addresses(plan.names):
        return []
    if holder.node == node:
        # A service that has just started gets a moment to open its files.
        for _ in polls(1.0 if plan.starts_agent else 0.1):
            if data := safety.inspect():
                if plan.starts_agent:
                    _wait_for_recorded_data(connection, plan.unit, holder)
                return data
    return list(report(connection, plan.unit, holder).local_data)


def _wait_for_recorded_data(connection: NodeConnection, name: str, holder: Candidate) -> None:
    """Wait a limited time until the record protects a new holder's local data. If that risk is
    accepted, wait only for the holder's report, which the command on the next host prints."""
    with suppress(Failure):
        for _ in polls(_RECORD_S):
            needs = records.read(connection, name, stale=True).needs
            is_accepted = Risk.LOCAL_DATA in needs.accepted
            if needs.local_data or (is_accepted and report(connection, name, holder).local_data):
                return


def report(connection: NodeConnection, name: str, host: Candidate) -> agents.Report:
    """Return the report of the agent for the unit `name` on `host`. It is empty if unknown."""
    with suppress(Failure):
        return survey.reports(connection, {name: [host]})[name, host.node]
    return agents.Report()


def is_syncing(plan: Plan) -> bool:
    """Return whether this host must wait for a resync, as the standby of a new disk does."""
    for disk in plan.disks:
        state, _ = Files(plan.unit).disk(disk)
        if state == SYNCING:
            return True
    return False


def settle(connection: NodeConnection, plan: Plan, node: str) -> list[Candidate]:
    """Wait until this host runs the set, is a standby, or reports a problem. Return the last known
    queue for the set's lock, even after a timeout. `node` is this host's node.

    The next host's command then finds this host ahead of it in the queue."""
    queue: list[Candidate] = []
    for elapsed_s in polls():
        with suppress(Failure):  # for example, during an election
            queue = survey.units(connection).get(plan.unit, [])
        own = next((candidate for candidate in queue if candidate.node == node), None)
        if own is None:
            continue
        if own.status is QueueStatus.UNFIT and elapsed_s < _FIRST_PROBE_S:
            continue
        if plan.has_agent and not _has_adopted(connection, plan, own):
            continue
        if own.cannot_start and plan.disks and not is_syncing(plan):
            continue  # Just after the import of a disk, its hosts have yet to reconnect.
        is_holder = own is queue[0]
        is_starting_or_running = own.status in {QueueStatus.WAITS, QueueStatus.RUNS}
        if not is_holder or not is_starting_or_running:
            break
        all_addresses = " ".join(plan.names)
        if own.status is QueueStatus.RUNS and is_up(plan, all_addresses):
            break
    return queue


def _has_adopted(connection: NodeConnection, plan: Plan, own: Candidate) -> bool:
    """Return whether the reloaded agent uses the new settings, and has given up the addresses that
    left the set, so that another set can take them. `own` is the agent's place in the queue.

    The result is False if the cluster or the agent's saved settings cannot be read."""
    former_locks: set[str] = set()
    for unit in plan.former:
        former_locks |= lock_names(unit)
    for unit in plan.names:  # A new unit for the same IP address needs some of the same locks.
        former_locks -= lock_names(unit)
    with suppress(Failure, ValueError):
        queues = survey.locks(connection)
        held_locks = [lock for lock, queue in queues.items() if queue[0].lease == own.lease]
        reported_units = report(connection, plan.unit, own).units
        if not former_locks.isdisjoint([*held_locks, *reported_units]):
            return False
        agent_settings: object = json.loads(Files(plan.unit).state("settings"))
        return agent_settings == plan.table
    return False

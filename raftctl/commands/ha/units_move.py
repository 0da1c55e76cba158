"""`raftctl units move`: moves an elected service to another host."""

from __future__ import annotations

import click

from raftctl.commands.ha import units_prefer
from raftctl.commands.ha.eviction import HELD, Eviction
from raftctl.diagnosis.switchover_warnings import SwitchoverWarnings
from raftctl.output.command_connection import CommandConnection
from raftctl.parsing.completion import complete_members, complete_units
from raftctl.parsing.options import Command, pass_connection
from raftd.client import calls
from raftd.ha.base import text
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure, refuse
from raftd.ha.cluster import node_calls, survey
from raftd.ha.cluster.survey import Survey
from raftd.ha.systemd.unit import service_for
from raftd.workloads.keys import MOVES
from raftd.workloads.status import QueueStatus

_DOCTOR = "run `raftctl doctor` for advice"


@click.command(cls=Command, examples="raftctl units move nginx node2")
@click.argument("unit", shell_complete=complete_units)
@click.argument("member", metavar="NODE", shell_complete=complete_members)
@pass_connection
def move(connection: CommandConnection, unit: str, member: str) -> None:
    """Move UNIT to NODE (planned switchover).

    The current holder stops UNIT before NODE starts it. The command waits until UNIT is running on
    NODE. It is not an error if UNIT already runs there. If UNIT's preflight command fails on NODE,
    the command prints a warning, but still moves UNIT.

    A move suspends automatic failback to a preferred host; see `raftctl units prefer`.

    If the leader cannot reach the holder, the command closes the holder's lease, which makes the
    holder stop UNIT. It refuses, with exit status 6, if UNIT has a shared disk or an unprotected
    container, but no fencing.
    """
    name, node = survey.unit_named(connection, unit), member
    found = Survey(connection)
    survey.refuse_if_stopped(name, found.stops)
    before = survey.queue_of(name, found.units)[0].node
    eviction = Eviction(connection, before, node)
    if before != node:
        _check(connection, found, name, node)
        if eviction.fetch_contact().misses_requests(node):
            refuse(f"the leader cannot reach {node}, so {name} stays on {before}: {_DOCTOR}")
        eviction.plan(found, [name])
        _check_eviction(eviction, name, before, node)
        warnings = SwitchoverWarnings(connection, found.units)
        warnings.refuse_if_unstoppable(name, before)
        warnings.warn_about_preflight(name, node)
        warnings.warn_about_lost_units(name, before, node)
    if (preference := found.preference(name)).returns:
        units_prefer.suspend_return(connection, name, preference)
    if before != node:
        connection.do(calls.put(MOVES + name, node, None))
    _wait(connection, eviction, name, before, node)
    if connection.json:
        connection.printer.json({"unit": name, "node": node, "before": before})
    else:
        lines = [f"{node} runs {name}"]
        if preference.returns:
            lines.append(
                f"To re-enable failback, run `{units_prefer.command_for(name, preference)}`"
            )
        connection.printer.lines(map(text.clean, lines))


def _check(connection: CommandConnection, found: Survey, name: str, node: str) -> None:
    """Raise Failure if the service cannot move to `node`."""
    _check_movable(found, name)
    candidate = next((each for each in found.units[name] if each.node == node), None)
    if candidate is None:
        status = connection.do(node_calls.status(connection.timeout_ms))
        member = status.member(node)
        if member is None:
            message = f'member "{node}" does not exist: run `raftctl members` to list the members'
            raise Failure(message, ExitCode.NOT_FOUND)
        # The agent of a node that cannot write loses its place in the queue.
        if reason := member.why_not_ready:
            refuse(f"{node} cannot run {name}: it {reason}; {_DOCTOR}")
        remedy = f"enable {service_for(name)} there, or see its journal if it is already enabled"
        refuse(f"{node} cannot run {name}: {remedy}")
    if node in found.drained:
        raise Failure(f"{node} is drained: first run `raftctl undrain {node}`", ExitCode.REFUSED)
    if candidate.status in {QueueStatus.CANNOT_START, QueueStatus.UNFIT, QueueStatus.PART}:
        raise Failure(f"{node} cannot run {name}: {candidate.state}", ExitCode.REFUSED)
    if candidate.has_failed and candidate.status is not QueueStatus.BROKEN:
        message = f"{name} {candidate.state} on {node} a moment ago: try again in a minute"
        raise Failure(message, ExitCode.REFUSED)


def _check_movable(found: Survey, name: str) -> None:
    holder = found.units[name][0]
    if found.is_held(name):
        message = f"{name} is held on {holder.node}: first run `raftctl units resume {name}`"
        raise Failure(message, ExitCode.REFUSED)
    if holder.status is QueueStatus.STUCK:
        message = f"{holder.node} {holder.state}, so it keeps {name}: see its journal for details"
        raise Failure(message, ExitCode.REFUSED)
    if holder.status is QueueStatus.PART:
        raise Failure(
            f"{name} {holder.state} on {holder.node}: move that set instead", ExitCode.REFUSED
        )


def _check_eviction(eviction: Eviction, name: str, before: str, node: str) -> None:
    """Raise Failure if the service cannot leave a holder that the leader cannot reach."""
    if eviction.staying.get(name) == HELD:
        refuse(f"maintenance mode was requested: first run `raftctl units resume {name}`")
    if name in eviction.staying:
        refuse(
            f"{node} is not an eligible standby, and {name} could not return to {before}, which"
            f" the leader cannot reach: {_DOCTOR}"
        )


def _wait(
    connection: CommandConnection, eviction: Eviction, name: str, before: str, node: str
) -> None:
    """Wait until `node` runs the service. Raises Failure if the switchover fails."""

    def evict(cluster: Survey) -> None:
        try:
            eviction.poll(cluster, [name])
            _check_eviction(eviction, name, before, node)
        except Failure as failure:
            if failure.code is ExitCode.REFUSED:
                survey.withdraw_move(connection, name, node)
            raise

    def runs(found: Survey) -> bool | None:
        survey.refuse_if_stopped(name, found.stops)
        holder = next(iter(found.units.get(name, ())), None)
        if holder is not None:
            _check_movable(found, name)
        if before != node and found.moves.get(name) == node:
            evict(found)
        if holder is None or name in found.moves:  # the new holder deletes the move request
            return None
        if holder.node == node and holder.works and holder.status is not QueueStatus.BLOCKED:
            return True if holder.status is QueueStatus.RUNS else None
        message = f"{node} does not run {name}: see `journalctl -u {service_for(name)}` there"
        if reason := eviction.fetch_contact().why_unconfirmed(node):
            message = f"{node} does not run {name}, and {reason}: {_DOCTOR}"
        now = "" if holder.node == node else f". The holder is now {holder.node}"
        raise Failure(f"{message}{now}")

    survey.until(connection, runs, before, [name] if before != node else [])

"""`raftctl units`: lists elected services, and moves them between hosts."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import click

from raftctl.commands.ha import units_prefer
from raftctl.commands.ha.units_forget import forget
from raftctl.commands.ha.units_hold import hold, resume
from raftctl.commands.ha.units_reset import reset_failed
from raftctl.commands.ha.units_show import show
from raftctl.diagnosis import failback
from raftctl.diagnosis.lost_addresses import LostAddresses
from raftctl.output import table
from raftctl.output.command_session import CommandSession
from raftctl.output.table import Cell, Column
from raftctl.parsing.completion import complete_members, complete_units
from raftctl.parsing.options import Group, pass_session
from raftd.client.protocol import KV, NODE
from raftd.ha.base import formats as words
from raftd.ha.base import text
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.cluster import encoding, survey
from raftd.ha.cluster.survey import Survey
from raftd.ha.systemd.unit import service_for
from raftd.workloads.keys import MOVES
from raftd.workloads.services import Candidate
from raftd.workloads.status import Status

_HEADS = (Column("UNIT"), Column("NODE"), Column("STATE"), Column("SINCE"), Column("NEXT"))
_NO_AGENT = "no agent"
_PEER_TIMEOUT_MS = 500
"""How long the node waits for other members. A member that is down delays the table this long."""
_EXAMPLES = """
raftctl units
raftctl units add nginx --address 192.0.2.10/24
raftctl units show nginx
raftctl units move nginx node2
"""
_LAZY = {
    "add": "raftctl.commands.ha.units_add:add",
    "set": "raftctl.commands.ha.units_add:set_",
    "remove": "raftctl.commands.ha.units_remove:remove",
}


@click.group(cls=Group, lazy=_LAZY, invoke_without_command=True, examples=_EXAMPLES)
@click.pass_context
def units(ctx: click.Context) -> None:
    """Show and manage highly available services.

    An elected service is a systemd unit that runs on one host at a time and fails over
    automatically. Without a subcommand, this command shows where each service runs. NEXT is the
    standby that takes over in a failover.

    To add a service, run `raftctl units add` on each host that may run it. In all subcommands, UNIT
    can also be a floating IP address (virtual IP).
    """
    if ctx.invoked_subcommand is not None:
        return
    session = ctx.ensure_object(CommandSession)
    found = Survey(session)
    status = session.call(f"{NODE}.GetStatus", {"timeout_ms": _PEER_TIMEOUT_MS})["status"]
    failed = _causes(status, "agent-failed")  # such an agent is in no queue
    down = _causes(status, "service-down")
    names = sorted({*found.units, *failed})
    printer = session.printer
    if session.json:
        for name in names:
            printer.json(_as_json(name, found) | {"failed_agents": failed.get(name)})
    elif names:
        rows = [_row(name, found) for name in names]
        printer.lines(table.render(_HEADS, rows, printer.columns, printer.paint))
        hints = [f"{name}: {cause}" for name, cause in failed.items()]
        for name, cause in down.items():
            looks_healthy = (holder := found.runs(name)) and not holder.has_failed
            if looks_healthy or name not in names:
                hints.append(f"{name}: {cause}")
        hints += [hint for name in sorted(found.units) for hint in _hints(name, found)]
        printer.lines(printer.paint(text.clean(hint), "bad") for hint in hints)
    elif down:
        printer.lines(text.clean(f"{name}: {cause}") for name, cause in down.items())
    else:
        printer.lines(["no elected services: no raftd-elect@UNIT agent has requested a lock"])


units.add_command(show)
units.add_command(hold)
units.add_command(resume)
units.add_command(units_prefer.prefer)
units.add_command(reset_failed)
units.add_command(forget)


def _causes(status: dict[str, Any], code: str) -> dict[str, str]:
    """Return the cause of each finding with this code, by its subject."""
    found = [each for each in status.get("findings", ()) if each["code"] == code]
    return {each["subject"]: each["cause"] for each in found}


def _hints(name: str, found: Survey) -> Iterator[str]:
    holder = found.units[name][0]
    if holder.status in {Status.AILING, Status.UNFIT}:
        yield f"{name} on {holder.node}: {holder.state}; for the reason, run `raftctl doctor`"
    elif holder.has_failed:
        yield f"{name} {holder.state}: for details, run `systemctl status {name}` on {holder.node}"
    if len(found.units[name]) == 1:
        yield f"{name} has no standby: set it up on another host with `raftctl units add`"
    if found.is_held(name):
        yield f"{name} does not fail over until you run `raftctl units resume {name}`"
    if (preference := found.preference(name)).suspended:
        again = units_prefer.command_for(name, preference)
        yield f"{name} was moved, and does not fail back until you run `{again}`"
    yield from failback.hints(name, found)
    for each in found.units[name][1:]:
        if each.status is Status.UNFIT:
            yield f"{name} cannot move to {each.node}: {Status.UNFIT}"
        elif each.has_failed:
            yield f"{name} on {each.node} {each.state}"
        if each.status is Status.BROKEN:
            yield f"  After repairing it, run `raftctl units reset-failed {name} {each.node}`"


def _row(name: str, found: Survey) -> list[Cell]:
    if name not in found.units:
        return [Cell(name), Cell("-"), Cell(_NO_AGENT, "bad"), Cell("-"), Cell("nobody", "bad")]
    holder, successor = found.units[name][0], found.next(name)
    return [
        Cell(name),
        Cell(holder.node),
        Cell(_state(holder), "bad" if holder.has_failed else ""),
        Cell(words.moment(holder.since_ms)),
        Cell("nobody", "bad") if successor is None or not successor.works else Cell(successor.node),
    ]


def _state(holder: Candidate) -> str:
    return "starts" if holder.status is Status.WAITS else holder.state


def _as_json(name: str, found: Survey) -> dict[str, Any]:
    holder = found.runs(name)
    successor = holder and found.next(name)
    return {
        "unit": name,
        "node": holder.node if holder else "",
        "state": _state(holder) if holder else _NO_AGENT,
        "since_ms": holder.since_ms if holder else 0,
        "next": None if successor is None else successor.node,
        "held": found.is_held(name),
        "preference": units_prefer.as_json(found.preference(name)),
        "standbys": [
            {"node": each.node, "state": each.state, "works": each.works}
            for each in found.units.get(name, [])[1:]
        ],
    }


@units.command(examples="raftctl units move nginx node2")
@click.argument("unit", shell_complete=complete_units)
@click.argument("member", metavar="NODE", shell_complete=complete_members)
@pass_session
def move(session: CommandSession, unit: str, member: str) -> None:
    """Move UNIT to NODE (planned switchover).

    The current holder stops UNIT before NODE starts it. The command waits until UNIT is running on
    NODE. It is not an error if UNIT already runs there.

    A move suspends automatic failback to a preferred host; see `raftctl units prefer`.
    """
    name, node = survey.unit_named(session, unit), member
    found = Survey(session)
    before = survey.queue_of(name, found.units)[0].node
    if before != node:
        _check(session, found, name, node)
        LostAddresses(session, found.units).warn(name, before, node)
    if (preference := found.preference(name)).returns:
        units_prefer.suspend_return(session, name, preference)
    if before != node:
        key, value = encoding.wire(f"{MOVES}{name}".encode()), encoding.wire(node.encode())
        parameters = {"key": key, "value": value, "timeout_ms": session.timeout_ms}
        session.call(f"{KV}.Put", parameters, changes=True)
    _wait(session, name, before, node)
    if session.json:
        session.printer.json({"unit": name, "node": node, "before": before})
    else:
        lines = [f"{node} runs {name}"]
        if preference.returns:
            lines.append(
                f"To re-enable failback, run `{units_prefer.command_for(name, preference)}`"
            )
        session.printer.lines(map(text.clean, lines))


def _check(session: CommandSession, found: Survey, name: str, node: str) -> None:
    """Raise Failure if the service cannot move to `node`."""
    _check_movable(found, name)
    candidate = next((each for each in found.units[name] if each.node == node), None)
    if candidate is None:
        status = session.call(f"{NODE}.GetStatus", {"timeout_ms": session.timeout_ms})["status"]
        reachable = {member["name"]: member["reachable"] for member in status["members"]}
        if node not in reachable:
            message = f'member "{node}" does not exist: run `raftctl members` to list the members'
            raise Failure(message, ExitCode.NOT_FOUND)
        why = f"enable {service_for(name)} there" if reachable[node] else "it does not respond"
        message = f"{node} cannot run {name}: {why}"
        raise Failure(message, ExitCode.REFUSED)
    if node in found.drained:
        raise Failure(f"{node} is drained: first run `raftctl undrain {node}`", ExitCode.REFUSED)
    if candidate.status in {Status.CANNOT_START, Status.UNFIT, Status.PART}:
        raise Failure(f"{node} cannot run {name}: {candidate.state}", ExitCode.REFUSED)
    if candidate.has_failed and candidate.status is not Status.BROKEN:
        message = f"{name} {candidate.state} on {node} a moment ago: try again in a minute"
        raise Failure(message, ExitCode.REFUSED)


def _check_movable(found: Survey, name: str) -> None:
    holder = found.units[name][0]
    if found.is_held(name):
        message = f"{name} is held on {holder.node}: first run `raftctl units resume {name}`"
        raise Failure(message, ExitCode.REFUSED)
    if holder.status is Status.STUCK:
        message = f"{holder.node} {holder.state}, so it keeps {name}: see its journal for details"
        raise Failure(message, ExitCode.REFUSED)
    if holder.status is Status.PART:
        raise Failure(
            f"{name} {holder.state} on {holder.node}: move that set instead", ExitCode.REFUSED
        )


def _wait(session: CommandSession, name: str, before: str, node: str) -> None:
    """Wait until `node` runs the service. Raises Failure if the switchover fails."""

    def runs(found: Survey) -> bool | None:
        holder = next(iter(found.units.get(name, ())), None)
        if holder is not None:
            _check_movable(found, name)
        if holder is None or name in found.moves:  # the new holder deletes the move request
            return None
        if holder.node == node and holder.works and holder.status is not Status.BLOCKED:
            return True if holder.status is Status.RUNS else None
        message = f"{node} does not run {name}: see `journalctl -u {service_for(name)}` there"
        now = "" if holder.node == node else f". The holder is now {holder.node}"
        raise Failure(f"{message}{now}")

    survey.until(session, runs, before, [name] if before != node else [])

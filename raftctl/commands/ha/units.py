"""`raftctl units`: lists elected services, and groups the commands that manage them."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import click

from raftctl.commands.ha import units_prefer, units_stop
from raftctl.commands.ha.units_forget import forget
from raftctl.commands.ha.units_hold import hold, resume
from raftctl.commands.ha.units_move import move
from raftctl.commands.ha.units_reset import reset_failed
from raftctl.diagnosis import failback
from raftctl.diagnosis.contact import Contact
from raftctl.output import table
from raftctl.output.command_connection import CommandConnection
from raftctl.output.table import Cell, Column
from raftctl.parsing.options import Group
from raftd.ha.base import formats as words
from raftd.ha.base import text
from raftd.ha.cluster.survey import Survey
from raftd.reports import ClusterStatus
from raftd.workloads.services import Candidate
from raftd.workloads.status import VETOED, QueueStatus

_HEADS = (Column("UNIT"), Column("NODE"), Column("STATE"), Column("SINCE"), Column("NEXT"))
_NO_AGENT = "no agent"
_STOPPED = "stopped"
_VETOED = f"{QueueStatus.CANNOT_START}{VETOED}see below"
_EXAMPLES = """
raftctl units
raftctl units add nginx --address 192.0.2.10/24
raftctl units show nginx
raftctl units move nginx node2
"""
_LAZY = {
    "add": "raftctl.commands.ha.units_add:add",
    "set": "raftctl.commands.ha.units_add:set_",
    "record": "raftctl.commands.ha.units_record:record",
    "remove": "raftctl.commands.ha.units_remove:remove",
    "show": "raftctl.commands.ha.units_show:show",
}


@click.group(cls=Group, lazy=_LAZY, invoke_without_command=True, examples=_EXAMPLES)
@click.pass_context
def units(ctx: click.Context) -> None:
    """Show and manage highly available services.

    An elected service is a systemd unit that runs on one host at a time and fails over
    automatically. Without a subcommand, this command shows where each service runs. NEXT is the
    standby that takes over in a failover. STATE or NEXT is marked as unconfirmed if that node
    cannot be reached or has a problem, because its last report may then be outdated.

    To add a service, run `raftctl units add` on each host that may run it. In all subcommands, UNIT
    can also be a floating IP address (virtual IP).
    """
    if ctx.invoked_subcommand is not None:
        return
    connection = ctx.ensure_object(CommandConnection)
    found = Survey(connection)
    contact = Contact(connection)
    failed = _causes(contact.status, "agent-failed")  # such an agent is in no queue
    down = _causes(contact.status, "service-down")
    names = sorted({*found.units, *failed, *found.stops})
    printer = connection.printer
    if connection.json:
        for name in names:
            printer.json(_as_json(name, found, contact) | {"failed_agents": failed.get(name)})
    elif names:
        rows = [_row(name, found, contact) for name in names]
        printer.lines(table.render(_HEADS, rows, printer.columns, printer.paint))
        hints = [f"{name}: {cause}" for name, cause in failed.items()]
        for name, cause in down.items():
            looks_healthy = (holder := found.runs(name)) and not holder.has_failed
            if looks_healthy or name not in names:
                hints.append(f"{name}: {cause}")
        for code in ("preflight-failed", "service-not-stopped"):
            hints += [f"{name}: {cause}" for name, cause in _causes(contact.status, code).items()]
        for name in sorted(found.units.keys() - found.stops.keys()):
            hints += _hints(name, found, contact)
        printer.lines(printer.paint(text.clean(hint), "bad") for hint in hints)
        printer.lines(text.clean(units_stop.describe(name, found)) for name in sorted(found.stops))
    elif down:
        printer.lines(text.clean(f"{name}: {cause}") for name, cause in down.items())
    else:
        printer.lines(["no elected services: no raftd-elect@UNIT agent has requested a lock"])


units.add_command(hold)
units.add_command(resume)
units.add_command(units_prefer.prefer)
units.add_command(reset_failed)
units.add_command(forget)
units.add_command(move)
units.add_command(units_stop.stop)
units.add_command(units_stop.start)


def _causes(status: ClusterStatus, code: str) -> dict[str, str]:
    """Return the cause of each finding with this code, by its subject."""
    return {finding.subject: finding.cause for finding in status.findings if finding.code == code}


def _hints(name: str, found: Survey, contact: Contact) -> Iterator[str]:
    holder = found.units[name][0]
    yield from contact.hints(name, holder.node)
    if holder.status in {QueueStatus.AILING, QueueStatus.UNFIT}:
        yield f"{name} on {holder.node}: {holder.state}; for the reason, run `raftctl doctor`"
    elif holder.is_vetoed:
        yield f"{name} on {holder.node} {holder.state}"
    elif holder.has_failed:
        yield f"{name} {holder.state}: for details, run `systemctl status {name}` on {holder.node}"
    if len(found.units[name]) == 1:
        yield f"{name} has no standby: {_standby_advice(contact)}"
    if found.is_held(name):
        yield f"{name} does not fail over until you run `raftctl units resume {name}`"
    if (preference := found.preference(name)).suspended:
        again = units_prefer.command_for(name, preference)
        yield f"{name} was moved, and does not fail back until you run `{again}`"
    yield from failback.hints(name, found)
    for standby in found.units[name][1:]:
        yield from _standby_hints(name, standby, contact)


def _standby_advice(contact: Contact) -> str:
    """Return how to get a standby. A host that has the set may only be unable to join the queue."""
    codes = {finding.code for finding in contact.status.findings}
    if codes & {"member-down", "member-problem", "member-refused", "link-down", "disk-full"}:
        return "first repair the members that `raftctl doctor` reports"
    return "set it up on another host with `raftctl units add`"


def _standby_hints(name: str, standby: Candidate, contact: Contact) -> Iterator[str]:
    if standby.status is QueueStatus.UNFIT:
        yield f"{name} cannot move to {standby.node}: {QueueStatus.UNFIT}"
    elif standby.has_failed:
        yield f"{name} on {standby.node} {standby.state}"
    elif reason := contact.why_unconfirmed(standby.node):
        yield f"{name} may be unable to move to {standby.node}, because {reason}"
    if standby.status is QueueStatus.BROKEN:
        yield f"  After repairing it, run `raftctl units reset-failed {name} {standby.node}`"


def _row(name: str, found: Survey, contact: Contact) -> list[Cell]:
    if found.is_stopped(name):
        since = words.moment(found.stops[name].time_ms)
        return [Cell(name), Cell("-"), Cell(_STOPPED), Cell(since), Cell("-")]
    if name not in found.units:
        return [Cell(name), Cell("-"), Cell(_NO_AGENT, "bad"), Cell("-"), Cell("nobody", "bad")]
    holder = found.units[name][0]
    # The reason for a veto takes several sentences, so it follows the table.
    summary = _VETOED if holder.is_vetoed else _state(holder)
    state = Cell(summary, "bad" if holder.has_failed else "")
    if not _is_confirmed(name, holder, contact):
        state = Cell(f"{summary} (unconfirmed)", "bad")
    return [
        Cell(name),
        Cell(holder.node),
        state,
        Cell(words.moment(holder.since_ms)),
        _next_cell(found.next(name), contact),
    ]


def _is_confirmed(name: str, holder: Candidate, contact: Contact) -> bool:
    """Return whether the holder's state is current. It outlives the agent after a power cut."""
    if holder.status is QueueStatus.RUNS and name in _causes(contact.status, "service-down"):
        return False
    return not contact.why_unconfirmed(holder.node)


def _next_cell(successor: Candidate | None, contact: Contact) -> Cell:
    if successor is None or not successor.works:
        return Cell("nobody", "bad")
    if contact.why_unconfirmed(successor.node):
        return Cell(f"{successor.node} (unconfirmed)", "bad")
    return Cell(successor.node)


def _state(holder: Candidate) -> str:
    return "starts" if holder.status is QueueStatus.WAITS else holder.state


def _as_json(name: str, cluster: Survey, contact: Contact) -> dict[str, Any]:
    """Return the JSON object for a unit, which may have no agent on any host."""
    fields: dict[str, Any] = {
        "unit": name,
        "node": "",
        "state": _NO_AGENT,
        "confirmed": True,
        "since_ms": 0,
        "next": None,
    }
    holder = cluster.runs(name)
    if holder is not None:
        fields["node"] = holder.node
        fields["state"] = _state(holder)
        fields["confirmed"] = _is_confirmed(name, holder, contact)
        fields["since_ms"] = holder.since_ms
        successor = cluster.next(name)
        if successor is not None:
            fields["next"] = successor.node
    if cluster.is_stopped(name):
        fields |= {"node": "", "state": _STOPPED, "confirmed": True, "next": None}
        fields["since_ms"] = cluster.stops[name].time_ms
    fields["stopped"] = units_stop.as_json(name, cluster)
    fields["held"] = cluster.is_held(name)
    fields["preference"] = units_prefer.as_json(cluster.preference(name))
    standbys = cluster.units.get(name, [])[1:]
    fields["standbys"] = [_standby_as_json(standby, contact) for standby in standbys]
    return fields


def _standby_as_json(standby: Candidate, contact: Contact) -> dict[str, Any]:
    return {
        "node": standby.node,
        "state": standby.state,
        "works": standby.works,
        "confirmed": not contact.why_unconfirmed(standby.node),
    }

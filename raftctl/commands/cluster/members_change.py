"""`run` makes a membership change: it moves services first, and prints the effect afterwards."""

from __future__ import annotations

import sys
from typing import Any

import msgspec

from raftctl.commands.cluster import (
    clients_ca,
    members_keys,
    members_setup,
    members_units,
)
from raftctl.output import change_view
from raftctl.output.command_connection import CommandConnection
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.text import clean
from raftd.ha.cluster import members_calls
from raftd.ha.cluster.members_calls import ChangeOutcome, ChangeRequest
from raftd.reports import ChangeReport


def run(connection: CommandConnection, request: ChangeRequest, done: str) -> None:
    """Make a membership change, and print its effect. `done` describes its success."""
    action, name = request.action, request.name
    queued = members_units.queued_by(connection, name) if action in {"remove", "replace"} else {}
    units = {unit: holder for unit, holder in queued.items() if holder.node == name}
    moves = bool(units) and action == "remove" and not request.dry_run
    may_wait = action != "set_address" and not request.dry_run
    pending = members_units.pending_failovers(connection) if may_wait else {}
    if (moves or pending) and _would_succeed(connection, request):
        holders = members_units.await_failovers(connection, pending) if pending else {}
        units = {unit: holders.get(unit, holder) for unit, holder in units.items()}
        units = members_units.move_away(connection, name, units) if moves else units
    manual_steps = members_units.manual_steps(connection, name, units)
    reminder = clients_ca.reminder(connection) if action in {"add", "remove", "replace"} else {}
    outcome = connection.do(members_calls.change(request))
    change = outcome.report
    is_removed = action == "remove" and change.index is not None
    if is_removed and queued:
        members_units.dequeue(connection, name)
    if action == "replace" and change.index is not None and request.new_name:
        members_setup.inherit(connection, name, request.new_name)
    advice = {"next_step": members_units.cleanup(name, queued)} if is_removed else {}
    advice |= reminder if change.index or not change.refused else {}
    if connection.json:
        connection.printer.json(_as_json(outcome, advice, units))
    elif change.already:
        connection.printer.lines([clean(f"nothing to do: {change.refused}")])
    else:
        notes = members_units.describe(name, units, is_removed=is_removed)
        notes += [*manual_steps, *advice.values()]
        # Only the file for the new host goes to standard output, so that `>` can save it.
        say = _to_stderr if request.adds_member else connection.printer.lines
        say(_lines(connection, change, notes, done))
        if change.configuration_file:
            connection.printer.text(change.configuration_file)
        if outcome.token:
            members_keys.print_token(connection, request.new_name or name, outcome.token)
    if change.refused and change.index is None and not change.already:
        insist = "; use --force to override" if change.forcible else ""
        raise Failure(f"refused: {change.refused}{insist}", ExitCode.REFUSED)


def _would_succeed(connection: CommandConnection, request: ChangeRequest) -> bool:
    dry_run = msgspec.structs.replace(request, dry_run=True)
    trial = connection.do(members_calls.change(dry_run)).report
    return not trial.refused or (request.force and trial.forcible)


def _as_json(
    outcome: ChangeOutcome, advice: dict[str, str], units: members_units.Holders
) -> dict[str, Any]:
    fields: dict[str, Any] = msgspec.to_builtins(outcome.report)
    del fields["join"], fields["addresses"]  # Only nodes exchange these fields.
    fields |= advice
    if outcome.token is not msgspec.UNSET:
        fields["token"] = outcome.token
    if units:
        fields["units"] = [
            {"unit": unit, "node": holder.node, "state": holder.state}
            for unit, holder in units.items()
        ]
    return fields


def _lines(
    connection: CommandConnection, change: ChangeReport, notes: list[str], done: str
) -> list[str]:
    lines = [
        *change_view.lines(change, connection.printer.columns, connection.printer.paint),
        *notes,
    ]
    if change.index is not None:
        return [*lines, clean(done)]
    return lines if change.refused else [*lines, "nothing was changed (--dry-run)"]


def _to_stderr(lines: list[str]) -> None:
    for line in lines:
        print(line, file=sys.stderr)

"""`raftctl events`: lists leader changes, service moves, restarts and disk problems."""

from __future__ import annotations

import time
from collections.abc import Iterator
from typing import Any, NamedTuple

import click

from raftctl.diagnosis import drains
from raftctl.diagnosis.contact import Contact
from raftctl.diagnosis.explain import leaders, moves, outages, records, stop_requests
from raftctl.diagnosis.explain.causes import with_drain
from raftctl.diagnosis.explain.history import history
from raftctl.diagnosis.explain.move_causes import MoveCauses
from raftctl.output import table
from raftctl.output.command_connection import CommandConnection
from raftctl.parsing.options import Command, pass_connection
from raftd.ha.base.failure import Failure
from raftd.ha.base.formats import moment, who
from raftd.ha.base.text import clean
from raftd.ha.cluster import survey
from raftd.quantities import duration_s
from raftd.workloads.keys import DRAINED, STOPS

_EXAMPLES = """
raftctl events --since 7d
raftctl events -o json | jq 'select(.kind == "leader")'
"""


class _Line(NamedTuple):
    time_ms: int
    kind: str
    node: str | None
    text: str
    term: int | None = None
    code: str | None = None
    unit: str | None = None
    outage: dict[str, Any] | None = None

    def is_after(self, time_ms: float) -> bool:
        """Return whether the event ended at or after `time_ms`. Only outages have a duration."""
        if self.outage and self.outage["end_ms"] is None:
            return True
        return self.time_ms + (self.outage["duration_ms"] if self.outage else 0) >= time_ms


@click.command(cls=Command, examples=_EXAMPLES)
@click.option(
    "--since", metavar="DURATION", help="Show only recent events, such as the last 90min or 7d."
)
@pass_connection
def events(connection: CommandConnection, since: str | None) -> None:
    """List leader changes, failovers, outages and restarts.

    Events are listed oldest first. They include every drain, every move or stop of a service, and
    every interval in which a service ran on no host. Run `raftctl explain` for details about a term
    or a service.

    The command does not require a quorum. Members whose events are missing are reported on standard
    error.
    """
    try:
        first_ms = 0 if since is None else (time.time() - duration_s(since)) * 1000
    except ValueError as error:
        raise click.BadParameter(str(error), param_hint="--since") from None
    recorded = records.fetch(connection)
    gaps = [f"the events of {node} are missing: it {why}" for node, why in recorded.missing.items()]
    lines: list[_Line] = []
    all_drains: list[drains.Drain] = []
    try:
        all_drains = drains.history(connection)
        lines.extend(_of_drains(all_drains))
        lines.extend(_of_units(connection))
    except Failure as failure:
        gaps.append(f"the moves and outages of services are missing: {failure}")
    lines.extend(_of_nodes(recorded, all_drains))
    lines = [line for line in lines if line.is_after(first_ms)]
    lines.sort(key=lambda line: line.time_ms)
    printer = connection.printer
    if connection.json:
        for line in lines:
            printer.json(line._asdict())
    elif lines:
        pairs = [(moment(line.time_ms), table.Cell(line.text)) for line in lines]
        printer.lines(table.fields(pairs, printer.columns, printer.paint))
    else:
        printer.lines(["no events are recorded for this period"])
    printer.flush()
    for gap in gaps:
        click.echo(f"raftctl: {clean(gap)}", err=True)


def _of_units(connection: CommandConnection) -> Iterator[_Line]:
    known = moves.moves(connection)
    elected = survey.elected(connection)
    units = sorted(elected.union(move.unit for move in known))
    if not units:
        return
    by_unit = {
        unit: outages.outages(connection, unit, is_elected=unit in elected) for unit in units
    }
    causes = {unit: MoveCauses(connection, unit) for unit in units}
    for move in known:
        cause = causes[move.unit].describe(move)
        text = f"{move.unit} {move.way}: {cause}"
        yield _Line(move.time_ms, "unit", move.node, text, unit=move.unit)
    now_ms = outages.current_time_ms(Contact(connection))
    for unit in units:
        yield from _of_stops(connection, unit)
        for outage in by_unit[unit]:
            text = f"{unit} was down {outage.in_words(now_ms)}"
            fields = outage.as_json(now_ms)
            yield _Line(outage.start_ms, "outage", outage.previous, text, unit=unit, outage=fields)


def _of_stops(connection: CommandConnection, unit: str) -> Iterator[_Line]:
    for by, begin, end in stop_requests.periods(history(connection, STOPS + unit, prefix=False)):
        text = f"{by} requested the stop of {unit} on all hosts"
        yield _Line(begin.time_ms, "stop-requested", begin.node, text, unit=unit)
        if end is not None:
            text = f"{who(end.uid, end.node)} ended the stop of {unit}"
            yield _Line(end.time_ms, "stop-ended", end.node, text, unit=unit)


def _of_drains(known: list[drains.Drain]) -> Iterator[_Line]:
    for drain in known:
        code = "reboot" if drain.note.for_reboot else None
        yield _Line(drain.time_ms, "drain", drain.node, drain.in_words("was"), code=code)
        if drain.end is not None and drain.end.key.startswith(DRAINED):
            text = f"{drain.node} was returned to service"
            yield _Line(drain.end.time_ms or 0, "undrain", drain.node, text, code=code)


def _of_nodes(found: records.Records, all_drains: list[drains.Drain]) -> Iterator[_Line]:
    for event in found:
        if text := records.message(event):
            code = event.reason or None
            yield _Line(event.time_ms, event.kind, event.node, text, event.term, code)
    for change in leaders.changes(found):
        what = (
            f"{change.leader} is the leader in term {change.term}" if change.leader else "no leader"
        )
        text = f"{what}: {with_drain(change.cause, change.time_ms, all_drains).text}"
        yield _Line(change.time_ms, "leader", change.leader, text, change.term, change.cause.code)

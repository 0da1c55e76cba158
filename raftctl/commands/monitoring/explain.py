"""`raftctl explain`: reports why the leader changed, or why a service moved."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

import click

from raftctl.diagnosis import drains
from raftctl.diagnosis.explain import leaders, records
from raftctl.diagnosis.explain.causes import MAY_BLOCK_WRITES, with_drain
from raftctl.diagnosis.explain.services import explain_unit
from raftctl.output import table
from raftctl.output.command_connection import CommandConnection
from raftctl.parsing.completion import complete_units
from raftctl.parsing.options import Command, pass_connection
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.formats import duration, moment
from raftd.ha.cluster import survey
from raftd.workloads.agents import CHECK_PENDING
from raftd.workloads.status import QueueStatus

_EXAMPLES = """
raftctl explain           the last leader change
raftctl explain 42        the election of term 42
raftctl explain nginx     the last move of nginx.service
"""
_OUTAGES = 10
"""The maximum number of outages in the text output, which shows the most recent ones."""
Facts = list[tuple[str, str | None]]


@click.command(cls=Command, examples=_EXAMPLES)
@click.argument("what", metavar="[TERM|UNIT]", required=False, shell_complete=complete_units)
@pass_connection
def explain(connection: CommandConnection, what: str | None) -> None:
    """Explain why the leader changed or a service failed over.

    Without an argument, the command explains the last leader change. With TERM, it explains the
    election of that term; `raftctl events` lists the terms. With UNIT, it explains the last move of
    that service. UNIT can also be a floating address, such as 192.0.2.10.

    The explanation is based on the event records of all reachable members, and states what could
    not be determined. It does not require a quorum. Exits with status 5 if there is no record of
    TERM or UNIT.
    """
    if what is None or (what.isdecimal() and len(what) <= 20):
        found = _explain_term(connection, None if what is None else int(what))
        facts = _term_facts(found)
    else:
        found = explain_unit(connection, survey.unit_named(connection, what))
        facts = _unit_facts(found)
    printer = connection.printer
    if connection.json:
        printer.json(found)
        return
    facts += [("Seen", line) for line in found["evidence"]]
    facts += [("Missing", f"{node} {why}") for node, why in found.get("missing", {}).items()]
    facts += [("Not known", found["unknown"]), ("Next", found["remedy"])]
    pairs = [(title, table.Cell(text)) for title, text in facts if text]
    printer.lines(table.fields(pairs, printer.columns, printer.paint))


def _explain_term(connection: CommandConnection, term: int | None) -> dict[str, Any]:
    found = records.fetch(connection)
    changes = leaders.changes(found)
    wanted = [each for each in changes if term in {None, each.term}]
    if not wanted:
        message = "no reachable node has recorded a leader"
        if changes:
            message += f" of term {term}: `raftctl events` lists the terms that had one"
        else:
            message += ": see `raftctl status`"
        raise Failure(message, ExitCode.NOT_FOUND)
    cause = wanted[-1].cause
    if cause.code == "drained":
        with suppress(Failure):  # The cause is then less specific.
            cause = with_drain(cause, wanted[-1].time_ms, drains.history(connection))
    return wanted[-1]._asdict() | {
        "cause": cause.text,
        "code": cause.code,
        "nodes": cause.nodes,
        "unknown": cause.unknown or None,
        "remedy": cause.remedy or None,
        "missing": found.missing,
    }


def _term_facts(found: dict[str, Any]) -> Facts:
    when = moment(found["time_ms"])
    leader, outage = f"none known since {when}", None
    if found["leader"]:
        leader = f"{found['leader']} in term {found['term']}, elected {when}"
    if (outage_ms := found["no_writes_ms"]) is not None:
        outage = f"for about {f'{outage_ms} ms' if outage_ms < 1000 else duration(outage_ms)}"
        if found["code"] in MAY_BLOCK_WRITES:
            outage += f" during the election, and perhaps earlier under {found['previous']}"
    elif found["leader"] and found["previous"]:
        outage = "for an unknown time: too few nodes recorded both the start and the end"
    before = found["previous"] and f"{found['previous']} in term {found['previous_term']}"
    return [
        ("Leader", leader),
        ("Before", before),
        ("Cause", found["cause"]),
        ("No writes", outage),
    ]


def _unit_facts(explanation: dict[str, Any]) -> Facts:
    """Return the labeled lines that summarize the result of `explain_unit`."""
    move = "none is recorded"
    if explanation["move"]:
        move = f"{explanation['move']}, {moment(explanation['time_ms'])}"

    cause = explanation["cause"]
    if explanation["previous"]:
        cause = f"on {explanation['previous']}: {cause}"

    down = None
    if explanation["outage"]:
        down = _downtime(explanation["outage"])
    elif explanation["previous"]:
        down = "for an unknown time"

    latest = None
    if later_outage := explanation["later_outage"]:
        latest = f"an outage on {later_outage['previous']}, {later_outage['text']}"
        move += ", before that outage"
        cause = f"of the earlier move: {cause}"
        if down:
            down = f"during the earlier move: {down}"

    hosts = "; ".join(f"{host['node']}: {_state(host)}" for host in explanation["hosts"])
    if hosts and not explanation["confirmed"]:
        hosts += " (as last recorded)"
    omitted = len(explanation["outages"]) - _OUTAGES
    earlier = f"{omitted} earlier ones: `raftctl events` lists all" if omitted > 0 else None
    facts: Facts = [
        ("Unit", f"{explanation['unit']} {_where(explanation)}"),
        ("Latest", latest),
        ("Last move", move),
        ("Cause", cause),
        ("Down", down),
        ("Hosts", hosts),
        ("Outages", earlier),
    ]
    for outage in explanation["outages"][-_OUTAGES:]:
        facts.append(("Outage", outage["text"]))
    return facts


def _where(explanation: dict[str, Any]) -> str:
    node = explanation["runs_on"]
    if not node:
        return "is not reported as running"
    if not explanation["confirmed"]:
        return f"may be down: it was last recorded as running on {node}"
    return f"runs on {node}"


def _downtime(outage: dict[str, Any]) -> str:
    notes = []
    if outage["earliest_ms"] is None:
        notes.append("the start is unknown")
    if outage["caveat"]:
        notes.append(outage["caveat"])
    length = f"for {outage['length']}"
    return f"{length} ({'; '.join(notes)})" if notes else length


def _state(host: dict[str, str]) -> str:
    is_pending = host["state"] == QueueStatus.UNFIT and host["check"] == CHECK_PENDING
    return "its check has no result yet" if is_pending else host["state"]

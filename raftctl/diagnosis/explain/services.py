"""Explains the last move and the current state of an elected unit."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from typing import Any, NamedTuple

from raftctl.diagnosis.contact import Contact
from raftctl.diagnosis.explain import leaders, moves, outages, records
from raftctl.diagnosis.explain.failures import failures
from raftctl.diagnosis.explain.move_causes import RESET, MoveCauses
from raftctl.diagnosis.explain.outage import SILENT, SUSPENDED, Outage
from raftctl.diagnosis.explain.resets import Reset, resets
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.formats import moment
from raftd.ha.cluster import survey
from raftd.ha.cluster.connection import NodeConnection
from raftd.ha.cluster.keys import below
from raftd.workloads import agents
from raftd.workloads.condition import Service
from raftd.workloads.keys import AGENTS, report_of
from raftd.workloads.run_notes import LAPSED
from raftd.workloads.services import Candidate

_NEAR_MS = 300_000
_MAX_NEAR = 5
_NO_REASON = "its agent stored no reason in the cluster"
_WHY_SILENT = "whether {} lost power, crashed, froze or was partitioned, or the other voters failed"
_WHY_SUSPENDED = "whether {} froze or was partitioned, or the other voters failed"
_LEFT_OVER = "its previous agent has the lock until its lease expires"
_UNCLEAR = "no probe had passed, and its agent did not report whether one had failed"


class _Diagnosis(NamedTuple):
    """What the records show about a unit's last move."""

    cause: str | None
    evidence: list[str]
    suspects: set[str]
    """The nodes whose journals may have more details."""
    unknown: str | None
    """The question that the records cannot answer, if there is one."""


def explain_unit(connection: NodeConnection, unit: str) -> dict[str, Any]:
    """Return the JSON object that `raftctl explain UNIT` prints. Raises Failure."""
    all_moves = moves.moves(connection, unit)
    recorded = records.fetch(connection)
    hosts = survey.units(connection, stale=True).get(unit, [])
    if not all_moves and not hosts:
        message = f"no records for {unit}: run `raftctl units` to list the elected units"
        raise Failure(message, ExitCode.NOT_FOUND)
    move = all_moves[-1] if all_moves else None
    runs_on = hosts[0].node if hosts and hosts[0].status.is_running else None

    contact = Contact(connection)
    all_outages = outages.outages(connection, unit, is_elected=unit in survey.elected(connection))
    diagnosis = _diagnose(connection, unit, move, hosts, recorded)
    later_outage = moves.outage_after(move, all_outages)
    if move and later_outage:
        later = _diagnose_outage(connection, move, later_outage, recorded)
        diagnosis = later._replace(cause=diagnosis.cause)
    host_states = list(_hosts(connection, unit, hosts))
    if runs_on and _is_left_over(hosts, all_outages):
        runs_on = None
        host_states[0].update(state=_LEFT_OVER, check=None)
    unknown = diagnosis.unknown
    if move is None and runs_on:
        unknown = f"why it runs on {runs_on}: the history has no record of a move"
    doubt = _doubt(contact, runs_on)
    if doubt:
        unknown = f"{doubt}; {unknown}" if unknown else doubt
    remedy = None
    if diagnosis.suspects:
        journal = f"journalctl -u {shlex.quote(unit)} -u 'raftd-elect@*'"
        remedy = f"on {', '.join(sorted(diagnosis.suspects))}: {journal}"

    now_ms = outages.current_time_ms(contact)
    outage_of_move = moves.outage_of(move, all_outages) if move else None
    return {
        "unit": unit,
        "runs_on": runs_on,
        "confirmed": not doubt,
        "move": move and move.way,
        "node": move and move.node,
        "previous": move and move.previous,
        "time_ms": move and move.time_ms,
        "cause": diagnosis.cause,
        "down_ms": move and move.down_ms,
        "outage": outage_of_move and _described(outage_of_move, now_ms),
        "later_outage": later_outage and _described(later_outage, now_ms),
        "outages": [_described(outage, now_ms) for outage in all_outages],
        "evidence": diagnosis.evidence,
        "unknown": unknown,
        "remedy": remedy,
        "hosts": host_states,
    }


def _diagnose(
    connection: NodeConnection,
    unit: str,
    move: moves.Move | None,
    hosts: list[Candidate],
    recorded: records.Records,
) -> _Diagnosis:
    """Collect what the records show about the unit's last move, if it has one. Raises Failure."""
    since = move.since if move else 0
    host_resets = resets(connection, unit, since)
    evidence, suspects = _faults(connection, unit, since, host_resets)
    if move is None:
        return _Diagnosis(None, evidence, suspects, None)

    causes = MoveCauses(connection, unit)
    cause = causes.describe(move)
    holder = hosts[0].node if hosts else None
    unknown = None
    if move.node and move.node != holder:
        unknown = f"why {move.node} later lost the lock: {_NO_REASON}"
        if moves.has_expired(causes.locks, move.node, move.revision):
            unknown = _WHY_SILENT.format(move.node)
        suspects.add(move.node)
        evidence += _of_node(recorded, move.node, move.time_ms, 1 << 62)
    elif move.previous and move.lacks_a_stop and cause != RESET:
        unknown = f"when and why it stopped on {move.previous}: {_NO_REASON}"
        if cause in {moves.SILENT, LAPSED}:
            unknown = _WHY_SILENT.format(move.previous)
        suspects.add(move.previous)
        around = (move.time_ms - _NEAR_MS, move.time_ms + _NEAR_MS)
        evidence += _of_node(recorded, move.previous, *around)
    return _Diagnosis(cause, evidence, suspects, unknown)


def _diagnose_outage(
    connection: NodeConnection, move: moves.Move, outage: Outage, recorded: records.Records
) -> _Diagnosis:
    """Collect what the records show about an outage after the last move. Raises Failure."""
    host_resets = resets(connection, move.unit, move.revision)
    evidence, suspects = _faults(connection, move.unit, move.revision, host_resets)
    node = outage.previous
    unknown = None
    if outage.code == SILENT:
        unknown = _WHY_SILENT.format(node)
    elif outage.code == SUSPENDED:
        unknown = _WHY_SUSPENDED.format(node)
    elif outage.code is None and node not in suspects:
        unknown = f"why it last stopped on {node}: {_NO_REASON}"
    first_ms = max(move.time_ms, outage.start_ms - _NEAR_MS)
    evidence += _of_node(recorded, node, first_ms, outage.latest_ms + _NEAR_MS)
    if outage.end_ms is not None:
        suspects = set(outage.unconfirmed)  # The other hosts' failures may be much older.
    return _Diagnosis(None, evidence, suspects | {node}, unknown)


def _faults(
    connection: NodeConnection, unit: str, since: int, host_resets: list[Reset]
) -> tuple[list[str], set[str]]:
    """Describe the resets and the failures after the revision `since`, and return their nodes."""
    failed, unclear = failures(connection, unit, since)
    evidence = [f"on {node}: {state}" for node, state in sorted(failed.items())]
    evidence += [f"on {node}: {_UNCLEAR}" for node in sorted(unclear)]
    suspects = set(failed)
    for reset in host_resets:
        evidence.append(f"{moment(reset.time_ms)} on {reset.node}: {RESET}")
        suspects.add(reset.node)
    return evidence, suspects


def _is_left_over(hosts: list[Candidate], all_outages: list[Outage]) -> bool:
    """Return whether the holder's status is that of an agent which no longer exists."""
    if all_outages and all_outages[-1].is_left_over:
        return True
    return Service(hosts, {}).is_left_over


def _doubt(contact: Contact, runs_on: str | None) -> str:
    """Return what is unknown because the stored state may be outdated, or an empty string."""
    if not contact.status.writable:
        return f"whether this is still current ({contact.status.reason})"
    if runs_on and (reason := contact.why_unconfirmed(runs_on)):
        return f"whether it still runs on {runs_on}, because {reason}"
    return ""


def _hosts(
    connection: NodeConnection, unit: str, hosts: list[Candidate]
) -> Iterator[dict[str, Any]]:
    prefix = f"{AGENTS}{unit}/"
    reports = below(connection, prefix, stale=True)
    for each in hosts:
        report = agents.decode(reports.get(report_of(unit, each.lease).removeprefix(prefix), ""))
        yield {"node": each.node, "state": each.state, "check": report.check or None}


def _described(outage: Outage, now_ms: int | None) -> dict[str, Any]:
    words = {"text": outage.in_words(now_ms), "length": outage.length(now_ms)}
    return outage.as_json(now_ms) | words | {"caveat": outage.caveat}


def _of_node(found: records.Records, node: str, first_ms: int, last_ms: int) -> Iterator[str]:
    """Yield what happened to the node in this time range. These events need not be the cause."""
    if node in found.missing:
        yield f"{node} {found.missing[node]}"
    lines = [(each.time_ms, records.message(each)) for each in found.events.get(node, ())]
    lines += [(c.time_ms, c.cause.text) for c in leaders.changes(found) if node in c.cause.nodes]
    near = sorted((time, text) for time, text in lines if text and first_ms <= time <= last_ms)
    for time_ms, text in near[-_MAX_NEAR:]:
        yield f"{moment(time_ms)} {text}"

"""`raftctl units show`: shows the set, the settings and the last move of an elected service."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import click

from raftctl.commands.ha import units_prefer, units_stop
from raftctl.diagnosis import failback
from raftctl.diagnosis.contact import Contact
from raftctl.diagnosis.explain import moves
from raftctl.diagnosis.explain.move_causes import MoveCauses
from raftctl.output import table
from raftctl.output.command_connection import CommandConnection
from raftctl.output.table import Cell, Column
from raftctl.parsing.completion import complete_units
from raftctl.parsing.options import Command, pass_connection
from raftd.ha.base import formats as words
from raftd.ha.base import text
from raftd.ha.base.failure import Failure
from raftd.ha.cluster import lease_calls, survey
from raftd.ha.cluster.survey import Survey
from raftd.ha.local import settings
from raftd.ha.local.admission import validate_set
from raftd.ha.local.files import Files
from raftd.ha.provision import existing, visible
from raftd.ha.systemd.storage import find_storage
from raftd.ha.systemd.unit import check_loaded, query
from raftd.ha.systemd.unit_set import Graph
from raftd.workloads.preferences import Preference
from raftd.workloads.services import Candidate, Move

_HEADS = (Column("UNIT"), Column("ROLE"), Column("ON THIS HOST"))
_SETTINGS = (
    *("ttl_ms", "stop_time_ms", "fence", "max_crashes", "crash_window_ms", "check", "preflight"),
    *("notify", "notify_timeout_ms"),
)
"""The JSON fields that are null if the user cannot find out the settings."""


@click.command(cls=Command, examples="raftctl units show nginx")
@click.argument("unit", shell_complete=complete_units)
@pass_connection
def show(connection: CommandConnection, unit: str) -> None:
    """Show UNIT's settings and the units that fail over with it.

    The units that fail over together form a set. The set and its settings are read from this host's
    files, so you can check them before you enable raftd-elect@UNIT. If the agent would reject the
    set, or the cluster does not respond, the command prints the available information and then
    fails with the reason.

    To repeat the setup on another host, copy the files in the "Copy" lines, and then run the
    command in the "Setup" line. Only root can read a settings file. Other users see the settings
    that this host's agent reports, without commands, URLs and these two lines.
    """
    name = survey.unit_named(connection, unit)
    if Files("").elected() & {name, f"{unit}.target"} == {f"{unit}.target"}:
        name = f"{unit}.target"  # the node may be down
    found: dict[str, Any] = {"unit": name, "hosts": None, "last_move": None, "preference": None}
    found["holder_ttl_ms"] = None
    silence, preference = None, Preference()
    hints: list[str] = []
    try:
        cluster = Survey(connection)
        candidates, preference = cluster.units.get(name, ()), cluster.preference(name)
        if candidates:
            hints += Contact(connection).hints(name, candidates[0].node)
        hints += failback.hints(name, cluster)
        if name in cluster.stops:
            hints.append(units_stop.describe(name, cluster))
        found["preference"] = units_prefer.as_json(preference)
        found["hosts"] = _hosts(connection, name, list(candidates))
        if candidates and not candidates[0].status.is_held:
            lease = connection.do(lease_calls.leases(stale=True)).get(candidates[0].lease)
            found["holder_ttl_ms"] = lease.ttl_ms if lease else None
        found["last_move"] = _last_move(connection, name)
    except Failure as failure:
        silence = failure
    try:
        local, refusal = _on_this_host(connection, name)
    except Failure as failure:
        raise silence or failure from None
    found |= local
    printer = connection.printer
    if connection.json:
        printer.json(found)
    elif found["set"]:
        rows = [[Cell(word) for word in each.values()] for each in found["set"]]
        printer.lines(table.render(_HEADS, rows, printer.columns, printer.paint))
        printer.lines(
            ["", *(text.clean(f"{head:<11}{line}") for head, line in _facts(found, preference))]
        )
        printer.lines(map(text.clean, hints))
    if (problem := refusal or silence) is not None:
        printer.flush()
        raise problem


def _last_move(connection: CommandConnection, name: str) -> dict[str, Any] | None:
    """Return the JSON object for the move that `raftctl explain` describes. Raises Failure."""
    known = moves.moves(connection, name)
    if not known:
        return None
    move = known[-1]
    cause = MoveCauses(connection, name).describe(move)
    return Move(move.node or "", move.previous or "", cause, move.time_ms, move.target)._asdict()


def _hosts(
    connection: CommandConnection, name: str, queue: list[Candidate]
) -> list[dict[str, Any]]:
    """Return the JSON object for each host in the queue. Raises Failure."""
    reports = survey.reports(connection, {name: queue})
    hosts = []
    for candidate in queue:
        report = reports[name, candidate.node]
        host = {
            "node": candidate.node,
            "state": candidate.state,
            "preflight": report.preflight or None,
            "preflight_failure": report.preflight_failure or None,
        }
        hosts.append(host)
    return hosts


def _describe_host(host: dict[str, Any]) -> str:
    description = f"{host['node']}: {host['state']}"
    if host["preflight_failure"]:
        return f"{description}, preflight fails ({host['preflight_failure']})"
    if host["preflight"]:
        return f"{description}, preflight {host['preflight']}"
    return description


def _on_this_host(
    connection: CommandConnection, name: str
) -> tuple[dict[str, Any], Failure | None]:
    """Return the local set and its settings, and why an agent would reject it. Raises Failure."""
    files = Files(name)
    is_private = visible.is_private(name)
    known = visible.reported_settings(connection, name) if is_private else settings.load(name)
    chosen = known or settings.Settings()
    graph = Graph(query, files.hints())
    check_loaded(name, graph[graph.real_name(name)].load)
    others = files.other_sets()
    verdict = validate_set(graph, name, others, fences=chosen.margins.fences)
    members, refusal, *_ = verdict.tolerated(is_enabled=files.is_enabled())
    names = [member.name for member in members]
    margins = chosen.margins_for(names)
    storage = find_storage(graph, members, others, files.storage_units())

    units = [
        {"unit": member.name, "role": member.role, "state": graph[member.name].state}
        for member in members
    ]
    helpers = [helper.name for helper in storage.helpers]
    devices = [{"path": path, "missing": files.lacks_device(path)} for path in storage.devices]
    check = None if chosen.check is None else _check(chosen.check, names)
    has_command = name in files.elected() and not is_private
    add_command = existing.add_command(name, members) if has_command else None
    edited_files = existing.edited_files(name, graph, [*members, *storage.helpers])
    local_set: dict[str, Any] = {
        "set": units,
        "storage_helpers": helpers,
        "storage_warnings": storage.warnings,
        "devices": devices,
        "ttl_ms": round(margins.ttl_s * 1000),
        "stop_time_ms": round((margins.term_s - margins.kill_s) * 1000),
        "fence": margins.fences,
        "max_crashes": chosen.crashes.max_crashes,
        "crash_window_ms": round(chosen.crashes.window_s * 1000),
        "check": check,
        "preflight": chosen.preflight or None,
        "notify": chosen.notify or None,
        "notify_timeout_ms": round(chosen.notify_timeout_s * 1000),
        "add_command": add_command,
        "edited_files": [] if is_private else edited_files,
    }
    if known is None:
        local_set |= dict.fromkeys(_SETTINGS)
    return local_set, refusal


def _check(check: settings.CheckSettings, units: list[str]) -> dict[str, Any]:
    found = check._replace(standby=check.runs_on_standbys(units))._asdict()
    for name in ("interval", "timeout", "grace"):
        found[f"{name}_ms"] = round(found.pop(f"{name}_s") * 1000)
    return found


def _storage_facts(shown: dict[str, Any]) -> Iterator[tuple[str, str]]:
    for device in shown["devices"]:
        yield "Device", device["path"] + (" (missing)" if device["missing"] else "")
    for helper in shown["storage_helpers"]:
        yield "Helper", helper
    for warning in shown["storage_warnings"]:
        yield "Warning", warning


def _command_facts(shown: dict[str, Any]) -> Iterator[tuple[str, str]]:
    if check := shown["check"]:
        where = ", also on standbys" if check["standby"] else ""
        where += "" if check["required"] else ", not required"
        yield "Check", f"{check['target']}, every {words.duration(check['interval_ms'])}{where}"
    if shown["preflight"]:
        yield "Preflight", shown["preflight"]
    if shown["notify"]:
        yield "Notify", shown["notify"]


def _time_facts(found: dict[str, Any]) -> Iterator[tuple[str, str]]:
    if found["ttl_ms"] is None:
        yield (
            "Settings",
            "unknown: only root can read them, and no report of this host's agent is available",
        )
        return
    ttl = words.duration(found["ttl_ms"])
    if (held_ms := found["holder_ttl_ms"]) not in {None, found["ttl_ms"]}:
        holder = found["hosts"][0]["node"]
        ttl += f" ({holder} keeps its lease of {words.duration(held_ms)} until the set moves)"
    yield "TTL", ttl
    yield "Stop time", words.duration(found["stop_time_ms"])


def _facts(found: dict[str, Any], preference: Preference) -> Iterator[tuple[str, str]]:
    yield from _time_facts(found)
    if found["fence"]:
        yield "Fence", "by watchdog"
    yield from _storage_facts(found)
    if count := found["max_crashes"]:
        yield "Crashes", f"fails over after {count} in {words.duration(found['crash_window_ms'])}"
    yield from _command_facts(found)
    if (hosts := found["hosts"]) is not None:
        yield "Hosts", "; ".join(map(_describe_host, hosts)) or "none"
    if preference.nodes:
        yield "Prefers", units_prefer.in_words(preference)
    if (move := found["last_move"]) and move["before"]:
        way = f"from {move['before']} to {move['node'] or 'no host yet'}"
        yield "Last move", f"{words.moment(move['time_ms'])} {way}: {move['reason']}"
    if found["add_command"]:
        yield from (("Copy", each) for each in found["edited_files"])
        yield "Setup", found["add_command"]

"""The settings of a set as a user other than root sees them, for `raftctl units show`.

Only root can read a settings file. The agent's report has the values that the agent uses, but no
command or URL.
"""

from __future__ import annotations

import os
from contextlib import suppress
from typing import Any

from raftd.ha.base.failure import Failure
from raftd.ha.cluster import node_calls, survey
from raftd.ha.cluster.connection import NodeConnection
from raftd.ha.local import settings
from raftd.ha.local.settings import Settings
from raftd.workloads.agents import Report

HIDDEN = "(hidden)"
"""Takes the place of a command, an address or a URL."""


def is_private(name: str) -> bool:
    """Return whether the elected unit has a settings file that this user cannot read."""
    path = settings.path_of(name)
    return os.path.lexists(path) and not os.access(path, os.R_OK) and os.geteuid() != 0


def reported_settings(connection: NodeConnection, name: str) -> Settings | None:
    """Return the settings that this host's agent reports, or None if they are unknown."""
    with suppress(Failure, ValueError):
        node = connection.do(node_calls.status()).node
        queue = survey.units(connection, stale=True).get(name, [])
        report = survey.reports(connection, {name: queue}).get((name, node))
        if report is not None and report.in_effect:
            return _from_report(report)
    return None


def _from_report(report: Report) -> Settings:
    """Reverse `settings_review.in_effect`. Raises ValueError."""
    values = {}
    for line in report.in_effect:
        key, _, text = line.partition(" = ")
        values[key] = _value(text)
    table = {key: values[key] for key in settings.TOP if key in values}
    table["fence"] = bool(report.fence)
    if table.get("stop_time") == "0s":  # Only the default gives addresses no time to stop.
        del table["stop_time"]
    for key in ("notify", "preflight"):
        if table.pop(key, "none") != "none":
            table[key] = HIDDEN
    kind = values.get("check", "none")
    if kind != "none":
        # HIDDEN is valid only as a command, so the real kind is restored after the validation.
        options = {key: values[key] for key in settings.CHECK if key in values}
        table["check"] = options | {"command": HIDDEN}
    parsed = settings.from_table(table)
    if parsed.check is None:
        return parsed
    return parsed._replace(check=parsed.check._replace(kind=kind))


def _value(text: str) -> Any:
    """Return a reported value with the type that it has in a settings file."""
    if text.isdecimal():
        return int(text)
    return {"true": True, "false": False}.get(text, text)

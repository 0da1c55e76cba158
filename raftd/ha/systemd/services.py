"""Queries systemd about units, mainly to explain why no raftd@NAME node has a socket on this host.

Queries have a short timeout, because an administrator is waiting for an error message.
"""

from __future__ import annotations

import os
from contextlib import suppress

from raftd.ha.base import programs
from raftd.ha.base.failure import Failure
from raftd.ha.base.programs import ProgramFailed
from raftd.ha.base.text import clean, cut

TIMEOUT_S = 1.0
"""The timeout for each systemctl or journalctl call."""
_MAX_LENGTH = 160
_DIRECTORY = "/etc/raftd"
_BOOTED = "/run/systemd/system"
"""This directory exists if the host runs systemd: see sd_booted(3)."""
_FINDINGS = {
    "failed": "{unit} has failed: run `journalctl -u {unit}` for details",
    "activating": "{unit} is starting: run `journalctl -u {unit}` to see its progress",
    "inactive": "{unit} is stopped: run `systemctl start {unit}` to start it",
}
"""The message for each state of a unit, most severe first."""


def finding(node: str | None) -> tuple[str, str] | None:
    """Describe what is wrong with the unit of `node`, or of any node, and what to do about it.

    The second string is the unit's last log line if the unit has failed, and empty otherwise."""
    # --all includes stopped units, but only those that systemd has loaded. Others must be named.
    known = [f"raftd@{file.removesuffix('.toml')}.service" for file in _configurations()]
    properties = "--property=Id,ActiveState,SubState,UnitFileState"
    try:
        shown = _show("--all", properties, "raftd@*.service", *known)
    except Failure as failure:
        return f"{failure}; run `systemctl status 'raftd@*'`", ""
    units: dict[str, str] = {}
    # Enabled nodes come first. The host may also have the disabled example node.
    for block in sorted(shown.split("\n\n"), key=lambda each: "UnitFileState=enabled" not in each):
        found = dict(line.split("=", 1) for line in block.splitlines() if "=" in line)
        unit = found.get("Id", "").removesuffix(".service")
        if node is None or unit == f"raftd@{node}":
            is_failing = found.get("SubState", "").startswith("auto-restart")
            units.setdefault("failed" if is_failing else found.get("ActiveState", ""), unit)
    for state, message in _FINDINGS.items():
        if state in units:
            unit = units[state]
            return message.format(unit=unit), last_line(unit) if state == "failed" else ""
    return None


def state(unit: str, name: str = "ActiveState") -> str:
    """Return one property of a unit, or nothing on a host without systemd. Raises Failure."""
    return _show("--value", f"--property={name}", "--", unit).strip()


def names(start: str) -> list[str]:
    """Return the names of all services that begin with `start`, excluding templates."""
    shown = _hint("systemctl", "list-unit-files", "--no-legend", "--plain", f"{start}*.service")
    units = [line.split()[0] for line in shown.splitlines() if line.strip()]
    return [unit for unit in units if not unit.endswith("@.service")]


def _configurations() -> list[str]:
    """Return the names of the node configuration files on this host."""
    try:
        return [name for name in sorted(os.listdir(_DIRECTORY)) if name.endswith(".toml")]  # noqa: PTH208
    except OSError:
        return []


def last_line(unit: str) -> str:
    options = ("--quiet", "--no-pager", "--output=cat", "--lines=1")
    lines = _hint("journalctl", *options, f"_SYSTEMD_UNIT={unit}.service").split("\n")
    return cut(clean(lines[0]), _MAX_LENGTH, "...")


def last_errors(unit: str) -> list[str]:
    """Return the last log lines of a unit that has failed on this host. Needs journal access."""
    run = ""
    with suppress(Failure):
        run = state(unit, "InvocationID") if state(unit) == "failed" else ""
    if not run:
        return []
    options = ("--quiet", "--no-pager", "--output=cat", "--lines=3")
    output = _hint("journalctl", *options, f"_SYSTEMD_INVOCATION_ID={run}")
    return [cut(clean(line), _MAX_LENGTH, "...") for line in output.splitlines()]


def _show(*words: str) -> str:
    """Return the output of `systemctl show`, or nothing on a host without systemd."""
    try:
        return programs.run("systemctl", "show", *words, timeout_s=TIMEOUT_S)
    except ProgramFailed as failure:
        if not os.path.isdir(_BOOTED):  # noqa: PTH112
            return ""
        raise Failure(f"cannot query systemd: {failure}") from None


def _hint(*command: str) -> str:
    """Return a command's output, or nothing if it fails. No decision may depend on the result."""
    with suppress(ProgramFailed):
        return programs.run(*command, timeout_s=TIMEOUT_S)
    return ""

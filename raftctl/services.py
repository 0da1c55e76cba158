"""Why no node has a socket on this host: what systemd knows about the units raftd@NAME.

It is quick, and reports nothing if there is no systemd or if it does not answer.
"""

from __future__ import annotations

import os
import subprocess

from raftctl.text import clean, cut

PATIENCE_S = 1.0
"""The time limit for each command."""
_LONGEST = 160
_DIRECTORY = "/etc/raftd"
_FINDINGS = {
    "failed": "{unit} has failed: `journalctl -u {unit}` says why",
    "activating": "{unit} is starting: `journalctl -u {unit}` shows how far it is",
    "inactive": "{unit} is stopped: `systemctl start {unit}` starts it",
}
"""Sentences for the states of a unit, the worst first."""


def finding(node: str | None) -> tuple[str, str] | None:
    """What is wrong with the unit of `node`, or of any node, and what to do. The second text is the
    last log line of a unit that has failed."""
    # --all includes stopped units, but only those that systemd has loaded. Others must be named.
    known = [f"raftd@{file.removesuffix('.toml')}.service" for file in _configurations()]
    properties = "--property=Id,ActiveState,SubState"
    shown = _said("systemctl", "show", "--all", properties, "raftd@*.service", *known)
    units: dict[str, str] = {}
    for block in shown.split("\n\n"):
        found = dict(line.split("=", 1) for line in block.splitlines() if "=" in line)
        unit = found.get("Id", "").removesuffix(".service")
        if node is None or unit == f"raftd@{node}":
            is_failing = found.get("SubState", "").startswith("auto-restart")
            units.setdefault("failed" if is_failing else found.get("ActiveState", ""), unit)
    for state, sentence in _FINDINGS.items():
        if state in units:
            unit = units[state]
            return sentence.format(unit=unit), last_line(unit) if state == "failed" else ""
    return None


def state(unit: str, name: str = "ActiveState") -> str:
    """One property of a unit."""
    return _said("systemctl", "show", "--value", f"--property={name}", "--", unit).strip()


def names(start: str) -> list[str]:
    """The names of all services that begin with `start`, without templates."""
    shown = _said("systemctl", "list-unit-files", "--no-legend", "--plain", f"{start}*.service")
    units = [line.split()[0] for line in shown.splitlines() if line.strip()]
    return [unit for unit in units if not unit.endswith("@.service")]


def _configurations() -> list[str]:
    """The files of the nodes that `raftd init` has set up."""
    try:
        return [name for name in sorted(os.listdir(_DIRECTORY)) if name.endswith(".toml")]  # noqa: PTH208
    except OSError:
        return []


def last_line(unit: str) -> str:
    options = ("--quiet", "--no-pager", "--output=cat", "--lines=1")
    lines = _said("journalctl", *options, f"_SYSTEMD_UNIT={unit}.service").split("\n")
    return cut(clean(lines[0]), _LONGEST, "...")


def last_errors(unit: str) -> list[str]:
    """What the processes of a unit that has failed on this host logged last. Needs permission."""
    if state(unit) != "failed" or not (run := state(unit, "InvocationID")):
        return []
    options = ("--quiet", "--no-pager", "--output=cat", "--lines=3")
    said = _said("journalctl", *options, f"_SYSTEMD_INVOCATION_ID={run}")
    return [cut(clean(line), _LONGEST, "...") for line in said.splitlines()]


def _said(*command: str) -> str:
    try:
        done = subprocess.run(  # noqa: S603 - our own words
            command,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            timeout=PATIENCE_S,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired):
        return ""
    return done.stdout.decode(errors="replace")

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
from raftd.ha.systemd import properties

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
    Return None if no such unit has failed, is starting or is stopped.

    The second string is the unit's last log line if the unit has failed, and empty otherwise."""
    # --all includes stopped units, but only those that systemd has loaded. Others must be named.
    known = [f"raftd@{file.removesuffix('.toml')}.service" for file in _configurations()]
    names = ("Id", "ActiveState", "SubState", "UnitFileState")
    patterns = ["raftd@*.service", *known]
    try:
        shown = properties.show_each(patterns, names, "--all", timeout_s=TIMEOUT_S)
    except ProgramFailed as failure:
        if not has_systemd():
            return None
        return f"cannot query systemd: {failure}; run `systemctl status 'raftd@*'`", ""
    unit_in_state = _first_unit_in_each_state(shown, node)
    for state, message in _FINDINGS.items():
        if state in unit_in_state:
            unit = unit_in_state[state]
            log_line = last_line(unit) if state == "failed" else ""
            return message.format(unit=unit), log_line
    return None


def _first_unit_in_each_state(
    shown: list[properties.Properties], node: str | None
) -> dict[str, str]:
    """Map each state to one unit such as raftd@node1. With `node`, consider only its unit."""
    # Enabled nodes come first. The host may also have the disabled example node.
    enabled = [service for service in shown if service["UnitFileState"].startswith("enabled")]
    disabled = [service for service in shown if service not in enabled]
    unit_in_state: dict[str, str] = {}
    for service in enabled + disabled:
        unit = service["Id"].removesuffix(".service")
        if node is not None and unit != f"raftd@{node}":
            continue
        # systemd reports a unit that waits for its restart after a failure as activating.
        awaits_restart = service["SubState"].startswith("auto-restart")
        state = "failed" if awaits_restart else service["ActiveState"]
        unit_in_state.setdefault(state, unit)
    return unit_in_state


def state(unit: str, name: str = "ActiveState") -> str:
    """Return one property of a unit, or nothing on a host without systemd. Raises Failure."""
    try:
        return properties.value(unit, name, timeout_s=TIMEOUT_S)
    except ProgramFailed as failure:
        if not has_systemd():
            return ""
        raise Failure(f"cannot query systemd: {failure}") from None


def names(start: str) -> list[str]:
    """Return the names of all services that begin with `start`, excluding templates."""
    shown = _hint("systemctl", "list-unit-files", "--no-legend", "--plain", f"{start}*.service")
    units = [line.split()[0] for line in shown.splitlines() if line.strip()]
    return [unit for unit in units if not unit.endswith("@.service")]


def _configurations() -> list[str]:
    """Return the names of the node configuration files on this host."""
    try:
        files = os.listdir(_DIRECTORY)  # noqa: PTH208
    except OSError:
        return []
    return sorted(file for file in files if file.endswith(".toml"))


def last_line(unit: str) -> str:
    """Return the last log line of a service, shortened and printable, or an empty string. `unit` is
    the service's name without its suffix."""
    options = ("--quiet", "--no-pager", "--output=cat", "--lines=1")
    lines = _hint("journalctl", *options, f"_SYSTEMD_UNIT={unit}.service").split("\n")
    return cut(clean(lines[0]), _MAX_LENGTH, "...")


def last_errors(unit: str) -> list[str]:
    """Return the last log lines of a unit that has failed on this host. Needs journal access."""
    invocation_id = ""
    with suppress(Failure):
        if state(unit) == "failed":
            invocation_id = state(unit, "InvocationID")
    if not invocation_id:
        return []
    options = ("--quiet", "--no-pager", "--output=cat", "--lines=3")
    output = _hint("journalctl", *options, f"_SYSTEMD_INVOCATION_ID={invocation_id}")
    return [cut(clean(line), _MAX_LENGTH, "...") for line in output.splitlines()]


def has_systemd() -> bool:
    """Return whether this host was booted with systemd."""
    return os.path.isdir(_BOOTED)  # noqa: PTH112 - pathlib would add 3 ms to `raftctl status`


def _hint(*command: str) -> str:
    """Return a command's output, or nothing if it fails. No decision may depend on the result."""
    with suppress(ProgramFailed):
        return programs.run(*command, timeout_s=TIMEOUT_S)
    return ""

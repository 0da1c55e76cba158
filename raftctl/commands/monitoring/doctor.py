"""`raftctl doctor`: lists every finding with its cause and a suggested command."""

from __future__ import annotations

from pathlib import Path

import click
import msgspec

from raftctl.diagnosis import check, stopped_node
from raftctl.output import findings_view
from raftctl.output.command_connection import CommandConnection
from raftctl.parsing.options import Command, pass_connection
from raftd.findings import Finding
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.text import clean
from raftd.ha.cluster import discovery, findings, node_calls
from raftd.ha.systemd import services

_OF_UNITS = {"service-down", "service-no-standby", "standby-broken"}
"""Findings to which this command appends journal lines, because the daemon cannot read them."""
_INCOMPLETE = "The state of services and jobs is unknown. Run raftctl doctor on another host."
_EXAMPLES = """
raftctl doctor
raftctl doctor -o json | jq -r '.findings[].code'
"""


@click.command(cls=Command, examples=_EXAMPLES)
@click.option(
    "--config",
    type=click.Path(path_type=Path, dir_okay=False, readable=False),
    help="The configuration file to check if the node does not respond.",
)
@pass_connection
def doctor(connection: CommandConnection, config: Path | None) -> int:
    """Diagnose problems and suggest how to fix them.

    Lists the problems (findings) that all reachable nodes report, each with its cause and a
    suggested command. If the local node does not respond, the command checks the node's
    configuration, systemd unit and data directory; run it with sudo in that case. The command
    changes nothing and does not require a quorum.

    The exit status is 0 if there are no findings, 1 for warnings, and 2 for a critical finding. It
    is 3 if no node is set up on this host, or if the node cannot read the state of services and
    jobs. Muted warnings (see `raftctl mute`) are listed last, and do not affect the exit status.
    """
    answered: list[str] = []
    try:
        status = connection.do(node_calls.status())
    except Failure as failure:
        if failure.code not in {ExitCode.NO_DAEMON, ExitCode.NO_QUORUM}:
            raise
        files = [config] if config else stopped_node.configurations(connection)
        is_of_the_system = all(file.parent == stopped_node.SYSTEM_DIRECTORY for file in files)
        if not files:
            raise
        if config is None and is_of_the_system and discovery.is_fresh():
            return _show(connection, check.State.UNKNOWN, [_not_set_up()], answered)
        found = [each for file in files for each in stopped_node.examine(file, failure)]
    else:
        found = [_with_log_lines(finding, status.node) for finding in status.findings]
        answered = [member.name for member in status.members if member.reachable]
    return _show(connection, check.state_of(found), found, answered)


def _with_log_lines(finding: Finding, node: str) -> Finding:
    """Return the finding, with the last errors of its unit on this host if they can help."""
    lines = services.last_errors(finding.subject) if finding.code in _OF_UNITS else []
    if not lines:
        return finding
    cause = f"{finding.cause}. Its last log lines on {node}: {' | '.join(lines)}"
    return msgspec.structs.replace(finding, cause=cause)


def _not_set_up() -> Finding:
    cause = f"is not set up: {discovery.SET_UP}"
    return findings.make("node-down", "this host", cause, "raftd init --help")


def _show(
    connection: CommandConnection, state: check.State, found: list[Finding], answered: list[str]
) -> int:
    printer = connection.printer
    if connection.json:
        listed = msgspec.to_builtins(found)
        printer.json({"state": state.name.lower(), "findings": listed, "answered": answered})
    elif found:
        printer.lines(findings_view.lines(found, printer.columns, printer.paint))
        if state is check.State.UNKNOWN and answered:
            printer.lines(["", _INCOMPLETE])
    else:
        printer.lines([clean(f"No findings on {', '.join(answered)}.")])
    return state

"""`raftctl doctor`: lists every finding with its cause and a suggested command."""

from __future__ import annotations

import time
from pathlib import Path
from typing import TYPE_CHECKING

import click

from raftctl.diagnosis import check, stopped_node
from raftctl.output import findings_view
from raftctl.output.command_session import CommandSession
from raftctl.parsing.options import Command, pass_session
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.base.text import clean
from raftd.ha.cluster import discovery, findings
from raftd.ha.cluster.session import fetch_status
from raftd.ha.reboot import turns
from raftd.ha.systemd import services

if TYPE_CHECKING:
    from raftd.ha.cluster.responses import Finding, Status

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
@pass_session
def doctor(session: CommandSession, config: Path | None) -> int:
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
        status: Status = turns.warn(session, fetch_status(session), time.time_ns() // 1_000_000)  # type: ignore[assignment]
    except Failure as failure:
        if failure.code not in {ExitCode.NO_DAEMON, ExitCode.NO_QUORUM}:
            raise
        files = [config] if config else stopped_node.configurations(session)
        is_of_the_system = all(file.parent == stopped_node.SYSTEM_DIRECTORY for file in files)
        if not files:
            raise
        if config is None and is_of_the_system and discovery.is_fresh():
            return _show(session, check.State.UNKNOWN, [_not_set_up()], answered)
        found = [each for file in files for each in stopped_node.examine(file, failure)]
    else:
        found = findings.of(status)
        for each in found:
            if each["code"] in _OF_UNITS and (lines := services.last_errors(each["subject"])):
                each["cause"] += f". Its last log lines on {status['node']}: {' | '.join(lines)}"
        answered = [each["name"] for each in status["members"] if each["reachable"]]
    return _show(session, check.state_of(found), found, answered)


def _not_set_up() -> Finding:
    cause = f"is not set up: {discovery.SET_UP}"
    return findings.make("node-down", "this host", cause, "raftd init --help")


def _show(
    session: CommandSession, state: check.State, found: list[Finding], answered: list[str]
) -> int:
    printer = session.printer
    if session.json:
        printer.json({"state": state.name.lower(), "findings": found, "answered": answered})
    elif found:
        printer.lines(findings_view.lines(found, printer.columns, printer.paint))
        if state is check.State.UNKNOWN and answered:
            printer.lines(["", _INCOMPLETE])
    else:
        printer.lines([clean(f"No findings on {', '.join(answered)}.")])
    return state

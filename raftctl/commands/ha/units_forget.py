"""`raftctl units forget`: deletes the records of a unit that no agent runs any more."""

from __future__ import annotations

from shlex import quote

import click

from raftctl.output.command_connection import CommandConnection
from raftctl.parsing.completion import complete_recorded_units
from raftctl.parsing.options import Command, pass_connection
from raftd.ha.base import text
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure, refuse
from raftd.ha.cluster import node_calls, set_hosts, survey
from raftd.ha.cluster.keys import below
from raftd.workloads.keys import STOPS
from raftd.workloads.services import agent_of


@click.command(cls=Command, examples="raftctl units forget nginx")
@click.argument("unit", shell_complete=complete_recorded_units)
@pass_connection
def forget(connection: CommandConnection, unit: str) -> None:
    """Delete the records of a decommissioned service.

    Use this command so that a retired UNIT is no longer reported as down. First disable and stop
    raftd-elect@UNIT on all hosts. The command deletes the service's record (see `raftctl units
    record`), its last move, its hosts and its preferred hosts. On the last host, `raftctl units
    remove` does this automatically, but keeps the record for local data, or while a member does not
    respond.

    The exit status is 6 if UNIT has an agent, or if UNIT is stopped and a member still has it. If
    an agent starts or a record changes while the command runs, it deletes nothing and exits with
    status 8.
    """
    name = survey.unit_named(connection, unit)
    if candidates := survey.units(connection).get(name):
        nodes = ", ".join(sorted({each.node for each in candidates}))
        remedy = f"`systemctl disable --now {agent_of(name)}` on {nodes}, which stops {name}"
        if candidates[0].status.is_held:
            remedy = f"`raftctl units resume {name}`"
        raise Failure(f"{name} is still elected: first run {remedy}", ExitCode.REFUSED)
    _refuse_if_stop_is_needed(connection, name)
    if not survey.forget(connection, name):
        message = f"there are no records of {name}: `raftctl doctor` lists services that are down"
        raise Failure(message, ExitCode.NOT_FOUND)
    if connection.json:
        connection.printer.json({"unit": name, "forgotten": True})
    else:
        connection.printer.lines([text.clean(f"deleted the records of {name}")])


def _refuse_if_stop_is_needed(connection: CommandConnection, name: str) -> None:
    """Refuse to delete a stop request that keeps a member from starting the set when it returns."""
    if name not in below(connection, STOPS):
        return
    status = connection.do(node_calls.status())
    nodes = sorted(set_hosts.members(connection, status, name))
    if nodes:
        refuse(
            f"{name} is stopped, but would then start on {' or '.join(nodes)}: first run"
            f" `raftctl units remove {quote(name)}` there. If that host no longer exists, first"
            " remove its node with `raftctl members remove`"
        )

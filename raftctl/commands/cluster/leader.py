"""`raftctl leader`: shows the leader, and transfers leadership."""

from __future__ import annotations

import time

import click

from raftctl.output import status_view
from raftctl.output.command_connection import CommandConnection
from raftctl.parsing.completion import complete_members
from raftctl.parsing.options import Group, pass_connection
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.text import clean
from raftd.ha.cluster import node_calls

_EXAMPLES = """
raftctl leader
raftctl leader transfer
"""
_TRANSFERS = """
raftctl leader transfer           to the most suitable voter
raftctl leader transfer node2     to node2
"""


@click.group(cls=Group, invoke_without_command=True, examples=_EXAMPLES)
@click.pass_context
def leader(ctx: click.Context) -> int | None:
    """Show the leader, or transfer leadership."""
    return _show(ctx.ensure_object(CommandConnection)) if ctx.invoked_subcommand is None else None


@leader.command(examples="raftctl leader")
@pass_connection
def show(connection: CommandConnection) -> int:
    """Show the leader, its term, and when it was elected.

    Exits with status 4 if this node does not know of a leader.
    """
    return _show(connection)


def _show(connection: CommandConnection) -> int:
    status = connection.do(node_calls.status())
    if connection.json:
        found = {
            "leader": status.leader,
            "term": status.term,
            "leader_since_ms": status.leader_since_ms,
            "node": status.node,
        }
        connection.printer.json(found)
    else:
        now_ms = time.time_ns() // 1_000_000
        connection.printer.lines([clean(status_view.leader(status, now_ms))])
    return ExitCode.NO_QUORUM if status.leader is None else ExitCode.OK


@leader.command(examples=_TRANSFERS)
@click.argument("name", required=False, shell_complete=complete_members)
@pass_connection
def transfer(connection: CommandConnection, name: str | None) -> None:
    """Transfer leadership to another member.

    The new leader is NAME. Without NAME, the current leader chooses the most suitable voter. The
    command waits until the transfer is complete. It is not an error if NAME is already the leader.
    Writes are delayed during the transfer, but none are lost.
    """
    new_leader = connection.do(node_calls.transfer_leadership(name))
    if connection.json:
        connection.printer.json({"leader": new_leader})
    else:
        connection.printer.lines([clean(f"{new_leader} is now the leader")])

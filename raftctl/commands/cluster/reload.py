"""`raftctl reload`: reloads log levels and certificates without a restart."""

from __future__ import annotations

import click

from raftctl.output.command_session import CommandSession
from raftctl.parsing.options import Command, pass_session
from raftd.ha.cluster import node_calls


@click.command(cls=Command, examples="raftctl --node node1 reload")
@pass_session
def reload(session: CommandSession) -> None:
    """Reload the node's log levels and certificates.

    The log levels are read from the node's configuration file. All other settings require a
    restart. If a file is invalid or unreadable, the command fails, and the node keeps its current
    settings.
    """
    session.do(node_calls.reload())
    if session.json:
        session.printer.json({})
    else:
        session.printer.lines(["reloaded log levels and certificates"])

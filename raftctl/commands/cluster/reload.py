"""`raftctl reload`: reloads log levels and certificates without a restart."""

from __future__ import annotations

import click

from raftctl.output.command_connection import CommandConnection
from raftctl.parsing.options import Command, pass_connection
from raftd.ha.cluster import node_calls


@click.command(cls=Command, examples="raftctl --node node1 reload")
@pass_connection
def reload(connection: CommandConnection) -> None:
    """Reload the node's log levels and certificates.

    The log levels are read from the node's configuration file. All other settings require a
    restart. If a file is invalid or unreadable, the command fails, and the node keeps its current
    settings.
    """
    connection.do(node_calls.reload())
    if connection.json:
        connection.printer.json({})
    else:
        connection.printer.lines(["reloaded log levels and certificates"])

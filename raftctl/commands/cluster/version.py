"""`raftctl version`: shows the versions of this program and of the daemon."""

from __future__ import annotations

import click

from raftctl.output.command_connection import CommandConnection
from raftctl.parsing.options import Command, pass_connection
from raftd import __version__
from raftd.ha.base.failure import Failure
from raftd.ha.base.text import clean
from raftd.ha.cluster import node_calls


@click.command(cls=Command)
@pass_connection
def version(connection: CommandConnection) -> None:
    """Show the versions of raftctl and of the daemon.

    If the daemon is not running, the command prints only the version of raftctl, and exits with
    status 3. `raftctl --version` does not contact the daemon.
    """
    printer = connection.printer
    try:
        daemon = connection.do(node_calls.version())
    except Failure:
        if connection.json:
            printer.json({"client": __version__, "daemon": None, "node": None})
        else:
            printer.lines([f"raftctl  {__version__}"])
        raise
    if connection.json:
        printer.json({"client": __version__, "daemon": daemon.version, "node": daemon.node})
    else:
        daemon_line = f"raftd    {daemon.version}, node {daemon.node}"
        printer.lines([f"raftctl  {__version__}", clean(daemon_line)])

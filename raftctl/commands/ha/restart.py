"""`raftctl restart`: restarts this host's node when that is safe."""

from __future__ import annotations

import os
from functools import partial
from pathlib import Path

import click

from raftctl.commands.ha.reboot import print_event, wait_for_turn
from raftctl.output.command_connection import CommandConnection
from raftctl.parsing import ttl
from raftctl.parsing.options import Command, pass_connection
from raftd.client import discovery as sockets
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.base.failure import Failure
from raftd.ha.cluster import discovery
from raftd.ha.reboot.restart import restart_node
from raftd.ha.reboot.this_host import RebootHost


@click.command(cls=Command, examples="raftctl restart\nraftctl restart --wait 2min")
@click.option(
    "--wait",
    type=ttl.seconds_or_0,
    metavar="TIME",
    shell_complete=ttl.complete,
    help="Wait at most this long for other hosts, such as 2min.",
)
@pass_connection
def restart(connection: CommandConnection, wait: int | None) -> None:
    """Restart the local node safely, as part of a rolling restart.

    The command waits until no other node is restarting or rebooting, so you can run it on all hosts
    at the same time. It then restarts raftd@NODE, and waits until the node has caught up. Elected
    services keep running.

    The exit status is 6 if the node was not restarted. This happens if the node would not come
    back, for example because its configuration is invalid. It also happens if the cluster would
    lose its quorum, if a service on this host would lose its lock during the restart, or if --wait
    times out. The exit status is 1 if the node is not healthy after the restart.
    """
    if os.geteuid() != 0:
        message = "not permitted: only root can restart a node; use sudo"
        raise Failure(message, ExitCode.NOT_PERMITTED)
    unit, host, say = _unit(connection), RebootHost(), partial(print_event, connection)

    def step() -> None:
        say("restarted", f"{restart_node(connection, host, unit)} has restarted and is healthy")

    if (reason := wait_for_turn(host, step, say, wait, pause_s=1.0)) is not None:
        raise Failure(f"refused: {reason}", ExitCode.REFUSED)


def _unit(connection: CommandConnection) -> str:
    """Return the systemd unit of the node. Raises Failure."""
    socket = Path(discovery.find(connection.node, connection.socket)).resolve()
    if socket.parent.parent != Path(sockets.SYSTEM_DIRECTORY).resolve():
        message = f"the node at {socket} is not a raftd@ service: restart its process yourself"
        raise Failure(message, ExitCode.USAGE)
    return f"raftd@{socket.parent.name}"

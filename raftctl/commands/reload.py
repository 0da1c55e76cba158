"""`raftctl reload`: reloads log levels and certificates without a restart."""

from __future__ import annotations

import click

from raftctl.options import Command, pass_session
from raftctl.session import Session
from raftd.client.protocol import NODE


@click.command(cls=Command, examples="raftctl --node node1 reload")
@pass_session
def reload(session: Session) -> None:
    """Make the daemon read its log levels and certificates again.

    The log levels are in its configuration file. All other settings need a restart. If a file
    cannot be used, the command fails, and the node keeps what it had.
    """
    answer = session.call(f"{NODE}.Reload", changes=True)
    if session.json:
        session.printer.json(answer)
    else:
        session.printer.lines(["log levels and certificates have been read again"])

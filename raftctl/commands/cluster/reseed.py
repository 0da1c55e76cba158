"""`raftctl reseed`: replaces the state of a node that has diverged from the cluster."""

from __future__ import annotations

import click

from raftctl.output.command_session import CommandSession
from raftctl.parsing.options import Command, pass_session
from raftd.client.protocol import SNAPSHOTS
from raftd.ha.base import formats


@click.command(cls=Command, examples="raftctl --node node2 reseed")
@pass_session
def reseed(session: CommandSession) -> None:
    """Resynchronize a diverged node from the leader.

    Use this command if a node reports that its state has diverged from the cluster's. The node
    discards its keys and values, and copies them from the leader. It keeps its term, vote and log.
    On a healthy node, this shrinks the database file after a large deletion.
    """
    session.timeout = session.timeout or 3600.0
    answer = session.call(f"{SNAPSHOTS}.Reseed", changes=True)["snapshot"]
    if session.json:
        session.printer.json({"snapshot": answer})
        return
    size = formats.size(answer["size"])
    session.printer.lines(
        [f"this node has the leader's state up to entry {answer['last_included_index']}, {size}"]
    )

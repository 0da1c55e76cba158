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
    replaces its keys and values with the leader's. It keeps its term, vote and log. On a healthy
    node, this shrinks the database file after a large deletion.

    The node first saves its own keys as a backup in its data directory, and the command prints the
    file's path. Delete that file's directory when you no longer need the backup.
    """
    session.timeout = session.timeout or 3600.0
    answer = session.call(f"{SNAPSHOTS}.Reseed", changes=True)
    if session.json:
        session.printer.json(answer)
        return
    index = answer["snapshot"]["last_included_index"]
    size = formats.size(answer["snapshot"]["size"])
    lines = [f"this node has the leader's state up to entry {index}, {size}"]
    if saved_in := answer.get("saved_in"):  # a node of 0.7.0 saves nothing
        lines.append(f"its previous state is saved in {saved_in}")
    session.printer.lines(lines)

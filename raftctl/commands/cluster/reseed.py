"""`raftctl reseed`: replaces the state of a node that has diverged from the cluster."""

from __future__ import annotations

import click
import msgspec

from raftctl.output.command_connection import CommandConnection
from raftctl.parsing.options import Command, pass_connection
from raftd.ha.base import formats
from raftd.ha.cluster import node_calls


@click.command(cls=Command, examples="raftctl --node node2 reseed")
@pass_connection
def reseed(connection: CommandConnection) -> None:
    """Resynchronize a diverged node from the leader.

    Use this command if a node reports that its state has diverged from the cluster's. The node
    replaces its keys and values with the leader's. It keeps its term, vote and log. On a healthy
    node, this shrinks the database file after a large deletion.

    The node first saves its own keys as a backup in its data directory, and the command prints the
    file's path. Delete that file's directory when you no longer need the backup.
    """
    connection.timeout = connection.timeout or 3600.0
    reseeded = connection.do(node_calls.reseed())
    if connection.json:
        connection.printer.json(msgspec.to_builtins(reseeded))
        return
    index = reseeded.snapshot.last_included_index
    size = formats.size(reseeded.snapshot.size)
    lines = [f"this node has the leader's state up to entry {index}, {size}"]
    if reseeded.saved_in:
        lines.append(f"its previous state is saved in {reseeded.saved_in}")
    connection.printer.lines(lines)

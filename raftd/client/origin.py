"""`Origin`: identifies the history in which a node's revisions count.

A cluster that is set up again starts at revision 1, so a revision from before means nothing there.
The cluster ID is not enough to notice that, because members that are rebuilt from unchanged files
derive the same ID. The node ID is random, and lasts as long as the node's data directory.

Ask `VERSION` on the connection that then carries the call, because the node can be replaced between
two connections.
"""

from __future__ import annotations

from typing import NamedTuple

from raftd.client.calls import Call, Parameters
from raftd.client.protocol import NODE


class Origin(NamedTuple):
    """The IDs of a node."""

    cluster_id: str
    node_id: str


def _from_version(reply: Parameters) -> Origin:
    return Origin(reply["cluster_id"], reply["node_id"])


VERSION = Call(f"{NODE}.GetVersion", {}, _from_version)

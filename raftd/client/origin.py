"""`Origin`: identifies the history in which a node's revisions count.

A cluster that is set up again starts at revision 1, so a revision from before means nothing there.
The cluster ID is not enough to notice that, because members that are rebuilt from unchanged files
derive the same ID. The node ID is random, and lasts as long as the node's data directory.

Ask `VERSION` on the connection that then carries the call, because the node can be replaced between
two connections. Nodes before 0.7.0 report no IDs there, and only the cluster ID in `STATUS`.
"""

from __future__ import annotations

from typing import NamedTuple

from raftd.client.calls import Call, Parameters
from raftd.client.protocol import NODE

_PEER_TIMEOUT_MS = 20
"""How long the node waits for the other members, whose reports are not needed."""


class Origin(NamedTuple):
    """The IDs of a node. Each is None if it is unknown."""

    cluster_id: str | None = None
    node_id: str | None = None

    def contradicts(self, other: Origin) -> bool:
        """Return whether an ID that both know differs."""
        for own_id, other_id in zip(self, other, strict=True):
            if own_id and other_id and own_id != other_id:
                return True
        return False

    def completed_by(self, earlier: Origin) -> Origin:
        """Return this origin, with the IDs that only an earlier reply of the same node had."""
        return Origin(self.cluster_id or earlier.cluster_id, self.node_id or earlier.node_id)


def _from_version(reply: Parameters) -> Origin:
    return Origin(reply.get("cluster_id"), reply.get("node_id"))


def _from_status(reply: Parameters) -> Origin:
    return Origin(reply["status"]["cluster_id"])


VERSION = Call(f"{NODE}.GetVersion", {}, _from_version)
STATUS = Call(f"{NODE}.GetStatus", {"timeout_ms": _PEER_TIMEOUT_MS}, _from_status)

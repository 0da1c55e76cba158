"""Tells from the cluster status whether a member still follows the cluster's state."""

from __future__ import annotations

from collections.abc import Iterator

from raftd.ha.cluster import node_calls
from raftd.ha.cluster.connection import NodeConnection

_PEER_TIMEOUT_MS = 500
"""How long the node waits for other members. A member that is down delays a command this long."""
_UNANSWERED_MS = 2000
"""A member that has not responded to the leader for this long receives no log entries."""
_EXPIRED_MS = 82_000
"""The sessions of a dead host expire within this time, even with the longest TTL and a grace
period. A silent member that still has a lock afterwards is renewing it through other voters."""


class Contact:
    """The leader's contact with each member at one time."""

    def __init__(self, connection: NodeConnection) -> None:
        """Fetch the status. Raises Failure."""
        self.status = connection.do(node_calls.status(_PEER_TIMEOUT_MS))

    def why_unconfirmed(self, node: str) -> str:
        """Return why the states that the node's agents have published may be outdated, or ""."""
        member = self.status.member(node)
        if member is None:
            return f"{node} is not a member"
        if self.is_partitioned(node):
            return f"the leader cannot reach {node}"
        if member.why_not_ready:
            return f"{node} {member.why_not_ready}"
        return ""

    def hints(self, unit: str, holder: str) -> Iterator[str]:
        """Yield a line for people if the state of a unit on its holder is unconfirmed."""
        if reason := self.why_unconfirmed(holder):
            yield f"the state of {unit} is unconfirmed, because {reason}: run `raftctl doctor`"

    def is_partitioned(self, node: str) -> bool:
        """Return whether the node is running, but the leader cannot reach it."""
        if self._silence_ms(node) < _UNANSWERED_MS:
            return False
        findings = self.status.findings
        return any(item.code == "link-down" and item.subject == node for item in findings)

    def misses_requests(self, node: str) -> bool:
        """Return whether the node is partitioned, or silent for longer than a session lasts."""
        return self.is_partitioned(node) or self._silence_ms(node) >= _EXPIRED_MS

    def _silence_ms(self, node: str) -> int:
        """Return the time since the node last responded to the leader, or 0 if that is unknown."""
        member = self.status.member(node)
        if member is None or not self.status.writable or node == self.status.leader:
            return 0
        return member.last_contact_ms or 0

"""`OwnWrites` lets stale reads see the writes that this node has acknowledged.

A follower acknowledges a write once the leader has applied it, possibly before applying it itself.
Waiting at that point would slow every write, so the stale reads wait instead.
"""

from __future__ import annotations

from raftd.api.base.access import DAEMON, Caller
from raftd.node.node import Node
from raftd.node.requests.lanes import Floor

APPLY_TIMEOUT = 0.5
"""Seconds after a write for which a local user's stale read waits. It must work without a quorum,
whereas a remote client can ask another node."""


class OwnWrites:
    def __init__(self, node: Node) -> None:
        self._node = node
        self._revision = 0
        self._time = 0.0

    @property
    def revision(self) -> int:
        """The newest revision that a client of this node can have seen."""
        return max(self._revision, self._node.applied_index)

    def answered(self, revision: int) -> None:
        if revision > self._node.applied_index and revision > self._revision:
            self._revision = revision
            self._time = self._node.core.scheduler.now

    def floor(self, caller: Caller, timeout: float) -> Floor | None:
        """Return the revision that a stale read must wait for, or None if it need not wait."""
        if self._revision <= self._node.applied_index or caller is DAEMON:
            return None
        if caller.client:
            return Floor(self._revision)
        now = self._node.core.scheduler.now
        until = min(self._time + APPLY_TIMEOUT, now + timeout / 2)
        return Floor(self._revision, until) if now < until else None

"""`ClusterFacts`: what the node that was asked for a status knows about all members."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import NamedTuple

from raftd.node.admin.reports import NodeReport, Vitals
from raftd.node.admin.spares import Link
from raftd.raft.configuration import Configuration
from raftd.raft.state import Settings
from raftd.reports import ClusterStatus


class ClusterFacts(NamedTuple):
    status: ClusterStatus
    """The status without its findings."""
    reports: Mapping[str, NodeReport]
    """The reports of the members that have responded, including this node."""
    leader: NodeReport | None
    configuration: Configuration
    settings: Settings
    refused: Collection[str]
    """The members that others refuse."""
    refusing: Collection[str]
    """The members that refuse this node."""
    broken_links: Collection[Link] = ()
    """The connections that fail between otherwise healthy followers."""

    @property
    def vitals(self) -> dict[str, Vitals]:
        """The vitals of each member that has responded."""
        return {name: report.vitals for name, report in self.reports.items() if report.vitals}

    @property
    def moment_ms(self) -> float:
        """Three heartbeat intervals. A member that was heard within this time is running."""
        return self.settings.heartbeat_interval * 3000

    @property
    def silence_ms(self) -> float:
        """Within this time, a member without a leader asks for votes."""
        return self.settings.election_timeout[1] * 1500

    def unanswered_ms(self, name: str) -> int:
        """Return the time since a member last responded to the leader, or 0 if that is unknown."""
        followers = self.leader.peers if self.leader else ()
        for follower in followers:
            if follower.name == name:
                return follower.last_contact_ms or 0
        return 0

    def may_ignore_members(self, name: str) -> bool:
        """Return whether a node's disk is at fault. It then ignores the responses of a member that
        has restarted, because it cannot save the member's identity."""
        codes = {cause.code for cause in self.vitals.get(name, Vitals()).findings}
        return not codes.isdisjoint({"disk-full", "disk-stalled"})

    def heard_ms(self, name: str) -> dict[str, int]:
        """Return how long ago each node has last received a message from a member."""
        return {
            witness: vitals.heard_ms[name]
            for witness, vitals in self.vitals.items()
            if name in vitals.heard_ms
        }

    def trouble(self, source: str, target: str) -> str:
        """Return why the calls from `source` to `target` fail, or "" if no cause is known."""
        return self.vitals.get(source, Vitals()).troubles.get(target, "")

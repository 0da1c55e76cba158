"""The rule for "safe to stop": `SpareVoters` decides which voters the cluster can rely on.

A voter counts as a spare if it could help to commit the next write immediately:

* it responds, both to the node that asks and to the leader;
* it reports no problem, and still has its data files;
* its disk has space and inodes for more entries;
* it has saved what was committed five seconds ago (raftd.node.commit_history);
* it needs no snapshot.

A node is safe to stop if the other voters that count are a majority. The status and membership
changes use this module, and drains, restarts and reboots follow the status. The rule never decides
whether the cluster accepts writes now.

Without the leader, that majority must hold an election. Any of its voters may have the longest log,
so they must all be able to call each other. Only the reports for a status describe those links.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping
from itertools import permutations
from typing import NamedTuple

from raftd.node.admin.reports import NodeReport
from raftd.raft import quorum
from raftd.raft.state import Settings
from raftd.workloads.readiness import DATA_LOST

SILENT = "does not respond"
DISK_FULL = "has almost no free disk space or inodes"


class Link(NamedTuple):
    source: str
    target: str


class SpareVoters:
    """Applies the rule to the `reports` of the members that have responded, including `leader`."""

    def __init__(
        self,
        leader: NodeReport,
        reports: Mapping[str, NodeReport],
        settings: Settings,
    ) -> None:
        self._leader = leader
        self._reports = reports
        self._followers = {follower.name: follower for follower in leader.peers}
        self._due_index = leader.commit_index if leader.due_index is None else leader.due_index
        self._silence_ms = settings.election_timeout[1] * 1500
        """A follower that the leader has not heard for this long has lost contact with it."""
        halves = (leader.voters, leader.outgoing_voters)  # a lagging node's may be outdated
        self._halves = [set(half) for half in halves if half]
        self._voters: set[str] = set().union(*self._halves)
        self.excluded: dict[str, str] = {}
        """The voters that do not count. Each reason is a phrase that follows the voter's name."""
        for name in sorted(self._voters):
            if reason := self._why_excluded(name):
                self.excluded[name] = reason
        self.broken_links = list(self._find_broken_links())
        """The connections that fail between followers that count."""

    @property
    def failures_tolerated(self) -> int:
        if_leader_survives = self._surplus(without=None)
        if_leader_fails = 1 + self._surplus(without=self._leader.name)
        return max(0, min(if_leader_survives, if_leader_fails))

    def needed(self) -> set[str]:
        """Return the running voters that must not stop. These include a voter that does not count
        only if there is no majority without such voters."""
        running = [name for name in self._voters if name in self._reports or self._is_heard(name)]
        return {name for name in running if self._surplus(without=name) < 0}

    def _surplus(self, without: str | None) -> int:
        """Return by how many the voters that count exceed a majority, in the weaker half of a joint
        configuration."""
        counted = self._voters - self.excluded.keys() - {without}
        if without == self._leader.name:
            counted -= _disconnected(self.broken_links)
        return min((len(half & counted) - quorum.size(half) for half in self._halves), default=0)

    def _find_broken_links(self) -> Iterator[Link]:
        followers = self._voters - self.excluded.keys() - {self._leader.name}
        for source, target in permutations(sorted(followers), 2):
            if self._reports[target].uptime_ms < self._silence_ms:
                continue  # the source may not have tried again since the target's start
            vitals = self._reports[source].vitals
            if vitals and target in vitals.troubles:
                yield Link(source, target)

    def _why_excluded(self, name: str) -> str | None:
        report = self._reports.get(name)
        follower = self._followers.get(name)
        if follower is not None and follower.refused:
            return "is refused by the leader"
        if report is None:
            return SILENT
        if trouble := _own_trouble(report):
            return trouble
        if name == self._leader.name:
            return self._why_behind(report.last_index)
        return self._why_not_following(report)

    def _why_not_following(self, report: NodeReport) -> str | None:
        follower = self._followers.get(report.name)
        if follower is None or not self._is_heard(report.name):
            return "does not respond to the leader"
        if not follower.match_index and report.leader != self._leader.name:
            return "has not heard from the leader"
        # A new leader does not know yet what its followers have saved.
        return self._why_behind(max(follower.match_index, report.saved_commit_index))

    def _why_behind(self, saved_index: int) -> str | None:
        if saved_index + 1 < self._leader.first_index:
            return "needs a snapshot to catch up"
        if saved_index < self._due_index:
            return "has not caught up with the log"
        return None

    def _is_heard(self, name: str) -> bool:
        follower = self._followers.get(name)
        if follower is None or follower.refused:
            return False
        return (follower.last_contact_ms or 0) <= self._silence_ms


def _own_trouble(report: NodeReport) -> str | None:
    if report.problem is not None:
        return f"has a problem ({report.problem})"
    if report.data_lost:
        return DATA_LOST
    return DISK_FULL if report.is_disk_full else None


def _disconnected(broken_links: list[Link]) -> set[str]:
    """Return a small set of voters without which no link is broken."""
    voters = set()
    while broken_links:
        counts = Counter(name for link in broken_links for name in link)
        worst, _ = counts.most_common(1)[0]
        voters.add(worst)
        broken_links = [link for link in broken_links if worst not in link]
    return voters

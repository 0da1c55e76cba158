"""Findings that explain why the cluster, or the node that was asked, does not serve clients."""

from __future__ import annotations

from collections.abc import Iterator

from raftd.findings import CLUSTER, Finding, finding
from raftd.node.diagnosis import links, other_cluster, tolerance
from raftd.node.diagnosis.cluster_facts import ClusterFacts
from raftd.node.diagnosis.host import show_journal


def findings(facts: ClusterFacts) -> Iterator[Finding]:
    status = facts.status
    if _has_working_leader(facts) and facts.reports[status.node].leader is None:
        cause = f"cannot serve clients: no contact with the leader, {status.leader}"
        yield finding("not-ready", status.node, cause, "raftctl doctor", status.leader)
    if status.restore_wait_ms:
        cause = "the cluster was just restored or recovered, and grants no leases or locks yet"
        yield finding("restore-waiting", CLUSTER, cause, "raftctl status")
    if status.writable:
        yield from tolerance.findings(facts)
    else:
        yield _not_writable(facts)


def _has_working_leader(facts: ClusterFacts) -> bool:
    return facts.leader is not None and facts.leader.has_quorum


def _working_voters(facts: ClusterFacts) -> list[str]:
    voters = [member for member in facts.status.members if member.voter]
    return [voter.name for voter in voters if voter.reachable and not voter.problem]


def _not_writable(facts: ClusterFacts) -> Finding:
    status = facts.status
    reason = f"cannot write: {status.reason}"
    if status.removed or not status.members:
        return finding("not-a-member", status.node, reason, show_journal(status.node), status.node)
    if _has_working_leader(facts):
        return finding("no-progress", CLUSTER, reason, "raftctl doctor", status.leader)
    is_alone = facts.reports.keys() == {status.node}
    is_rejected = facts.refusing or other_cluster.foreign_nodes(facts)
    if is_alone and status.voters > 1 and not is_rejected:
        return _isolated(facts, reason)
    if len(_working_voters(facts)) < status.quorum:
        silent = (member.name for member in status.members if member.voter and not member.reachable)
        return finding("no-quorum", CLUSTER, reason, "raftctl doctor", next(silent, None))
    if facts.leader is not None and facts.leader.uncommitted_ms:
        return finding("no-progress", CLUSTER, reason, "raftctl doctor", status.leader)
    return finding("no-leader", CLUSTER, reason, "raftctl explain")


def _isolated(facts: ClusterFacts, reason: str) -> Finding:
    asked = facts.status.node
    for member in facts.status.members:
        trouble = facts.trouble(asked, member.name)
        remedy = links.remedy(asked, member, trouble, facts.status.leader)
        if remedy is not None:
            cause = f"{reason}. {member.name} at {trouble}; {remedy.advice}"
            return finding("no-quorum", CLUSTER, cause, remedy.command, remedy.on)
    cause = (
        f"{reason}. First check whether the other nodes are running. If they are, a firewall or a"
        f" network partition may have isolated {asked}"
    )
    return finding("no-quorum", CLUSTER, cause, "ip route", asked)

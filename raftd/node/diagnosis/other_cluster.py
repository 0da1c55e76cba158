"""Explains the findings about members at whose addresses a foreign node responds.

The cluster with most of the hosts is not always the one to keep: after a recovery, it consists of
the old nodes. The explanation therefore gives the facts, and never suggests stopping a node.
"""

from __future__ import annotations

from msgspec.structs import replace

from raftd.findings import Finding
from raftd.node.diagnosis.cluster_facts import ClusterFacts
from raftd.node.peers.admission import OTHER_CLUSTER, TWO_CLUSTERS
from raftd.node.peers.peers import OCCUPIED
from raftd.transport.tls import NOT_LISTED, OTHER_AUTHORITY

_SIGNS = (OTHER_CLUSTER, OCCUPIED, NOT_LISTED, OTHER_AUTHORITY)
_CODES = {"member-down", "member-refused", "member-not-joined"}


def foreign_nodes(facts: ClusterFacts) -> dict[str, str]:
    """Return the evidence for each member whose address has a node of unknown identity."""
    evidence = {}
    for member in facts.status.members:
        problem = member.problem or ""
        if not member.reachable and any(sign in problem for sign in _SIGNS):
            evidence[member.name] = problem
    return evidence


def explain(facts: ClusterFacts, cause: Finding) -> Finding:
    """Add the explanation to a finding about a foreign node. Return any other finding unchanged."""
    foreign = foreign_nodes(facts)
    if cause.code not in _CODES or cause.subject not in foreign:
        return cause
    verdict = "There are two clusters" if _is_certain(foreign) else "There may be two clusters"
    text = (
        f"{foreign[cause.subject]}. {verdict}: {_majority(facts, list(foreign))}. Before you change"
        f" any node, {TWO_CLUSTERS}"
    )
    # The member may have been muted for its reinstallation, but services can run in both clusters.
    return replace(
        cause, cause=text, command="raftctl status", host=cause.subject, never_muted=True
    )


def _is_certain(foreign: dict[str, str]) -> bool:
    """An unknown certificate can also be a member's, and a single node can be an earlier member."""
    problems = list(foreign.values())
    return problems.count(OCCUPIED) > 1 or any(OTHER_CLUSTER in problem for problem in problems)


def _majority(facts: ClusterFacts, foreign: list[str]) -> str:
    members = facts.status.members
    own = [member.name for member in members if member.reachable]
    if 2 * len(own) > len(members):
        return f"this cluster has the majority of the hosts ({', '.join(own)})"
    if 2 * len(foreign) > len(members):
        return f"the majority of the hosts ({', '.join(foreign)}) is outside this cluster"
    return "it is unknown which cluster has the majority of the hosts"

"""`findings` reports that the cluster has no voter to spare (see raftd.node.admin.spares)."""

from __future__ import annotations

from collections.abc import Iterator

from raftd.findings import CLUSTER, Finding, finding
from raftd.node.diagnosis.cluster_facts import ClusterFacts
from raftd.workloads.readiness import DATA_LOST


def findings(facts: ClusterFacts) -> Iterator[Finding]:
    """Yield `no-tolerance` if failed or lagging voters, or broken links, leave no voter to spare.

    A healthy cluster of one or two voters is a choice, and is not reported. A voter that has lost
    its data files still works, and has a critical finding of its own."""
    status = facts.status
    if not status.writable or status.failures_tolerated > 0:
        return
    faulty = [member for member in status.members if member.why_not_spare not in {None, DATA_LOST}]
    if not faulty and not facts.broken_links:
        return
    needed = ", ".join(status.must_not_stop)
    verb = "can" if facts.broken_links else "will"
    cause = f"one more failure {verb} stop the cluster: a quorum needs {needed}"
    for member in faulty:
        if member.reachable and member.problem is None:  # otherwise another finding explains it
            cause += f"; {member.name} {member.why_not_spare}"
    for link in facts.broken_links:
        cause += f"; {link.source} cannot reach {link.target} for an election"
    yield finding("no-tolerance", CLUSTER, cause, "raftctl status", involved=status.must_not_stop)

"""Reads the records of all replicated disks."""

from __future__ import annotations

from raftd.ha.cluster import node_calls
from raftd.ha.cluster.keys import below
from raftd.ha.cluster.session import Session
from raftd.reports import ClusterStatus
from raftd.workloads import disks
from raftd.workloads.disks import Disk
from raftd.workloads.keys import DISKS, REPLICAS


def survey(session: Session) -> tuple[dict[str, Disk], ClusterStatus]:
    """Return all disks, and the cluster's status. Raises Failure."""
    status = session.do(node_calls.status())
    stored = disks.decode_all(below(session, DISKS), below(session, REPLICAS))
    seen = {}
    for name, disk in stored.items():
        seen[name] = disk.seen_by(status.cluster_id, status.responding)
    return seen, status

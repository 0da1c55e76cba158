"""Reads the records of all replicated disks."""

from __future__ import annotations

from raftd.ha.cluster import node_calls
from raftd.ha.cluster.connection import NodeConnection
from raftd.ha.cluster.keys import below
from raftd.reports import ClusterStatus
from raftd.workloads import disks
from raftd.workloads.disks import Disk
from raftd.workloads.keys import DISKS, REPLICAS


def survey(connection: NodeConnection) -> tuple[dict[str, Disk], ClusterStatus]:
    """Return all disks, and the cluster's status. Raises Failure."""
    status = connection.do(node_calls.status())
    stored = disks.decode_all(below(connection, DISKS), below(connection, REPLICAS))
    seen = {}
    for name, disk in stored.items():
        seen[name] = disk.seen_by(status.cluster_id, status.responding)
    return seen, status

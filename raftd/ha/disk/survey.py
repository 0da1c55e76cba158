"""Reads the records of all replicated disks."""

from __future__ import annotations

from typing import Any

from raftd.client.protocol import NODE
from raftd.ha.cluster.keys import below
from raftd.ha.cluster.session import Session
from raftd.workloads import disks
from raftd.workloads.disks import Disk
from raftd.workloads.keys import DISKS, REPLICAS


def survey(session: Session) -> tuple[dict[str, Disk], dict[str, Any]]:
    """Return all disks, and the cluster's status. Raises Failure."""
    status = session.call(f"{NODE}.GetStatus", {"timeout_ms": 1000})["status"]
    responding = [member["name"] for member in status["members"] if member["reachable"]]
    stored = disks.decode_all(below(session, DISKS), below(session, REPLICAS))
    seen = {name: disk.seen_by(status["cluster_id"], responding) for name, disk in stored.items()}
    return seen, status

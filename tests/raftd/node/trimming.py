"""Sizes and comparisons for the tests that trim the history of keys."""

from __future__ import annotations

from tests.raftd.node.cluster import Cluster

MUCH = 64 << 10


def states(cluster: Cluster) -> set[str]:
    """Return the distinct contents of the nodes' tables. Nodes that agree give a single one."""
    found = set()
    for host in cluster.hosts.values():
        tables = [
            host.store._writer.execute(f"SELECT * FROM {table}").fetchall()
            for table in ("events", "items", "deletions", "trimmed")
        ]
        found.add(repr(tables))
    return found

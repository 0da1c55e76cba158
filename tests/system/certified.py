"""Clusters of real processes that encrypt their connections."""

from __future__ import annotations

import shutil
from pathlib import Path

from tests.support.certificates import make
from tests.support.daemons.cluster import Cluster, free_port


def issue(cluster: Cluster) -> Path:
    """Create certificates where the nodes look for them. Returns the directory of the authority."""
    place = cluster.directory / "certificates"
    make(place, *cluster.nodes)
    for node in cluster:
        (node.directory / "tls").mkdir()
        for file in ("ca.pem", f"{node.name}.pem", f"{node.name}.key"):
            shutil.copy(place / file, node.directory / "tls" / file)
    return place


def encrypted() -> dict[str, str]:
    return {name: f"tls+tcp://127.0.0.1:{free_port()}" for name in ("node1", "node2", "node3")}

"""`partitionable_cluster`: real nodes whose links a test can cut or slow down."""

from __future__ import annotations

import contextlib
from collections.abc import Generator
from typing import Any

from tests.support.daemons.cluster import Cluster
from tests.system.network import Network, require_namespaces

NAMES = ("node1", "node2", "node3")
PORT = 7001


@contextlib.contextmanager
def partitionable_cluster(**settings: Any) -> Generator[tuple[Cluster, Network], None, None]:
    """Three nodes, each in a network namespace of its own."""
    require_namespaces()
    with Network(NAMES) as network:
        addresses = {name: f"tcp://{ip}:{PORT}" for name, ip in network.addresses.items()}
        with Cluster(3, addresses=addresses, allow_plaintext=True, **settings) as cluster:
            for node in cluster:
                node.wrapper = network.wrapper(node.name)
            yield cluster.start(), network

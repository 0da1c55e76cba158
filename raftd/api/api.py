"""`Api` is the only path from a protocol to the node. All listeners of a daemon share one.

Each call identifies its `Caller` (access.py), has its numbers and sizes checked (limits.py), and
fails with an exception from raftd.errors. Each listener has its own `Budget` (budget.py).
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path
from random import SystemRandom

from raftd.api.admin.cluster import Cluster
from raftd.api.admin.exports import Exports
from raftd.api.admin.keys import MemberKeys
from raftd.api.admin.members import Members
from raftd.api.auth.clients import Clients
from raftd.api.diagnosis.health import ClusterHealth
from raftd.api.kv.endpoints import Endpoints
from raftd.api.kv.intervals import Intervals
from raftd.api.kv.store import Store
from raftd.api.kv.watches import Watches
from raftd.api.leases.leases import Leases
from raftd.api.leases.locks import Locks
from raftd.api.leases.remote_leases import RemoteLeases
from raftd.api.leases.session_files import SessionFiles
from raftd.api.metrics.metrics import Metrics
from raftd.node.node import Node


class Api:
    """The parts of the API. `reload` reloads log levels and certificates. `urls` are the client
    URLs of the etcd port."""

    def __init__(
        self,
        node: Node,
        *,
        reload: Callable[[], Awaitable[None]],
        files: SessionFiles | None = None,
        urls: Sequence[str] = (),
        peers_ca: Path | None = None,
    ) -> None:
        self.store = Store(node)
        self.watches = Watches(node)
        self.leases = Leases(node, self.store, files=files)
        self.intervals = Intervals(node, self.store, self.watches)
        self.remote_leases = RemoteLeases(node, self.leases, SystemRandom())
        self.locks = Locks(node, self.store, self.watches)
        self.endpoints = Endpoints(node, self.store, urls)
        self.exports = Exports(node)
        self.clients = Clients(node, self.store, self.endpoints, peers_ca)
        self.cluster = Cluster(node, reload)
        self.health = ClusterHealth(node, self.store, self.locks, self.endpoints)
        self.metrics = Metrics(node, self.health, self.watches)
        self.members = Members(node)
        self.keys = MemberKeys(node)

"""The leases of a node in virtual time, and Raft settings with few heartbeats."""

from __future__ import annotations

from collections.abc import Callable

import trio
import trio.abc
import trio.lowlevel

from raftd.api.base.access import Caller
from raftd.api.kv.store import Store
from raftd.api.leases.leases import Leases
from raftd.raft.state import Settings
from tests.raftd.node.cluster import Host

CALM = Settings(heartbeat_interval=0.4)
USER = 7


def leases_of(host: Host, boot_clock: Callable[[], float] = trio.current_time) -> Leases:
    return Leases(host.node, Store(host.node), boot_clock)


async def exists(host: Host, lease: int) -> bool:
    return lease in [
        each.id for each in await leases_of(host).list(stale=False, caller=Caller(0), timeout=5)
    ]

"""Steps that leave a follower so far behind that it needs a snapshot."""

from __future__ import annotations

from functools import partial

from raftd.raft.messages import AppendEntriesRequest, InstallSnapshotRequest
from raftd.raft.state import Settings
from raftd.scheduler.future import Future
from raftd.wire import codec
from tests.raftd.node.cluster import HEARTBEAT_S, Cluster, Host, running, until

SMALL = Settings(
    heartbeat_interval=HEARTBEAT_S,
    tail_bytes=4000,
    max_append_bytes=2000,
    snapshot_chunk_bytes=4096,
)
without_n3 = partial(
    running, raft=SMALL, segment_bytes=8192, snapshot_log_bytes=32_768, started=("n1", "n2")
)
"""A cluster whose third node starts later, and then needs a snapshot."""


async def grow(host: Host, count: int, prefix: str = "k") -> None:
    for number in range(count):
        await host.put(f"{prefix}{number}", "v" * 500)


async def caught_up(cluster: Cluster, leader: Host, name: str) -> None:
    last = leader.node.core.state.log.last_index
    await until(lambda: cluster[name].node.applier.applied_index >= last)


async def left_behind(cluster: Cluster, name: str) -> Host:
    """That node hears nothing until the log does not reach back to it; the leader."""
    last = cluster[name].node.core.state.log.last_index
    cluster.network.isolate(name, cluster.names)
    leader = await cluster.leader(among=[each for each in cluster.names if each != name])
    await grow(leader, 300)
    await until(lambda: leader.node.core.state.log.first_index > last + 10)
    return leader


def lose_entries(host: Host) -> None:
    """Until the node restarts, it gets all messages except log entries and snapshots."""
    handlers = host.cluster.network.handlers
    handle = handlers[host.name]

    def handle_others(request: bytes, peer: str | None) -> Future[bytes | None]:
        message = codec.decode(request).message
        has_entries = isinstance(message, AppendEntriesRequest) and message.entries
        if has_entries or isinstance(message, InstallSnapshotRequest):
            return Future.done(None)
        return handle(request, peer)

    handlers[host.name] = handle_others

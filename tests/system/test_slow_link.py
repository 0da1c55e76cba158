"""A follower with a slow link lacks more data than the link carries in an election timeout."""

from __future__ import annotations

from tests.support.daemons.cluster import STEADY, Cluster
from tests.support.daemons.undisturbed import undisturbed
from tests.system.network import Network
from tests.system.partitions import partitionable_cluster

KBIT = 500


def test_large_entries_arrive_and_so_does_every_heartbeat() -> None:
    """The first entry takes 8 s, which is longer than any election timeout."""
    with partitionable_cluster(**STEADY) as (cluster, network):
        last = catch_up(cluster, network, [500_000, 100_000, 100_000, 100_000])
        assert "is installing a snapshot" not in last


def test_a_snapshot_arrives_and_so_does_every_heartbeat() -> None:
    """The first chunk takes 8 s."""
    limits = {
        "segment_bytes": 300_000,
        "snapshot_log_bytes": 600_000,
        "log_tail_bytes": 0,
        "log_memory_bytes": 1 << 19,
        "append_bytes": 1 << 19,
        "entry_bytes": 200_000,
    }
    with partitionable_cluster(**STEADY, limits=limits) as (cluster, network):
        last = catch_up(cluster, network, [150_000] * 10, compact=True)
        assert "is installing a snapshot" in last


def catch_up(cluster: Cluster, network: Network, sizes: list[int], *, compact: bool = False) -> str:
    """A follower gets missing values of these sizes over the slow link. With `compact`, the others
    first discard the entries that it needs. Returns the follower's log."""
    leader = cluster.wait_for_leader()
    behind = cluster.others(leader)[0]
    behind.stop()
    first_missed = leader.log_indexes().stop
    with leader.client() as client:
        for number, size in enumerate(sizes):
            client.put(f"key{number % 4}", "x" * size)
    if compact:
        for node in cluster.running:
            with node.client() as client:
                client.call("Snapshots.Take")
            node.wait_for_compaction(first_missed)
    with undisturbed(cluster):
        network.slow_down(behind.name, KBIT)
        behind.start()
        cluster.wait_until_converged(patience=120)
    return behind.log_of_this_life

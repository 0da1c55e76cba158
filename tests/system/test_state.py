"""The state of real nodes: divergence, saved snapshots, and a node that is far behind."""

from __future__ import annotations

import signal
import sqlite3
from pathlib import Path

import pytest

from tests.support.daemons.client import CallError
from tests.support.daemons.cluster import STEADY, Cluster
from tests.support.daemons.commands import raftctl
from tests.support.daemons.node import Node
from tests.support.waiting import wait_until
from tests.system.filling import fill


def problem(node: Node) -> str:
    status = node.status()
    own = [each for each in (status or {}).get("members", []) if each["name"] == node.name]
    return (own[0].get("problem") or "") if own else ""


def test_a_diverged_node_reports_it_and_can_be_reseeded() -> None:
    """pitfall 91"""
    with Cluster(3, check_interval_ms=200, **STEADY).start() as cluster:
        leader = cluster.wait_for_leader()
        follower = cluster.others(leader)[0]
        wait_until(
            lambda: "features" in raftctl(leader, "log", "tail", "-n", "50"), "checks are used"
        )
        fill(leader, 5)
        cluster.wait_until_converged()
        follower.stop()
        database = sqlite3.connect(follower.data / "state" / "kv.db")
        database.execute("DELETE FROM items WHERE key = ?", (b"key3",))
        database.commit()
        database.close()
        follower.start()
        follower.wait_until_up()
        fill(leader, 5)
        wait_until(lambda: "diverged from the cluster's" in problem(follower), "it finds out")
        follower.wait_for_log("rejects reads and writes")
        with follower.client() as client, pytest.raises(CallError, match="Refused"):
            client.get("key3")
        assert "use another node" in raftctl(follower, "kv", "put", "a", "b", status=6)
        assert problem(leader) == ""
        follower.kill()
        follower.start()
        wait_until(lambda: "diverged from the cluster's" in problem(follower), "it still knows")
        printed = raftctl(follower, "reseed")
        assert "has the leader's state" in printed
        assert "stale" in raftctl(follower, "snapshot", "inspect", printed.split()[-1]).lower()
        wait_until(lambda: not problem(follower), "it is well again")
        cluster.wait_until_converged()
        with follower.client() as client:
            assert client.get("key3")


def test_a_saved_snapshot_can_be_inspected_and_opened_with_sqlite(tmp_path: Path) -> None:
    with Cluster(3).start() as cluster:
        leader = cluster.wait_for_leader()
        written = fill(leader, 50)
        cluster.wait_until_converged()
        node = cluster.others(leader)[0]
        file = tmp_path / "backup"
        assert "saved the state up to entry" in raftctl(node, "snapshot", "save", file)
        assert "already exists" in raftctl(node, "snapshot", "save", file, status=1)
        assert "whole" in raftctl(node, "snapshot", "inspect", file)
        connection = sqlite3.connect(file)
        rows = connection.execute(
            "SELECT items.key, value FROM items JOIN events ON events.id = event"
        ).fetchall()
        connection.close()
        assert {k.decode(): v.decode() for k, v in rows if k.startswith(b"key")} == written
        last = raftctl(leader, "snapshot", "list").splitlines()
        assert last
        index = int(raftctl(leader, "kv", "put", "key0", "changed").split()[1])
        then = raftctl(leader, "state", "--at", index - 1, "key0")
        assert "changed" not in then
        assert "changed" in raftctl(leader, "state", "--at", index, "key0")
        assert "is not available" in raftctl(leader, "state", "--at", index + 999, status=5)


def test_a_node_that_is_far_behind_catches_up_by_a_snapshot() -> None:
    """pitfall 55, 56"""
    limits = {"segment_bytes": 1 << 20, "snapshot_log_bytes": 2 << 20, "log_tail_bytes": 0}
    limits |= {"log_memory_bytes": 1 << 20, "entry_bytes": 1 << 18}
    with Cluster(3, limits=limits).start() as cluster:
        leader = cluster.wait_for_leader()
        behind = cluster.others(leader)[0]
        fill(leader, 3, prefix="first")
        cluster.wait_until_converged()
        behind.kill()
        first_missed = leader.log_indexes().stop
        fill(leader, 150, size=100_000)
        for node in cluster.running:
            node.wait_for_compaction(first_missed)
        behind.start()
        cluster.wait_until_converged()
        assert "is installing a snapshot" in behind.log_of_this_life


def test_a_node_exits_cleanly_while_it_takes_a_snapshot() -> None:
    """pitfall 58, 60: the node exits in time, and its next start removes the partial snapshot."""
    with Cluster(1).start() as cluster:
        node = cluster["node1"]
        fill(node, 60, size=500_000)
        with node.client() as client:
            client.send("Snapshots.Take")
            node.signal(signal.SIGTERM)
            node.wait_for_exit(0)
        node.start()
        node.wait_until_up()
        assert not list((node.data / "snapshots").glob("*.tmp*"))
        cluster.wait_for_leader()
        raftctl(node, "snapshot", "take")

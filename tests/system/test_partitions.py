"""Partitions: one node alone, and links that work in one direction only."""

from __future__ import annotations

import itertools
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftd.client import Client
from tests.support.daemons.client import CallError, NoAnswer
from tests.support.daemons.cluster import STEADY
from tests.support.daemons.load import Load, assert_linearizable, read_back
from tests.support.history import Recorder
from tests.support.waiting import wait_until
from tests.system.partitions import NAMES, partitionable_cluster

KEYS = [f"key{number}" for number in range(4)]


def test_an_isolated_leader_neither_reads_nor_writes_and_converges_after_healing() -> None:
    """pitfall 18, 48, 80: the majority continues, and the old leader cannot reach a quorum."""
    recorder = Recorder()
    with partitionable_cluster() as (cluster, network):
        with Load(list(cluster), recorder=recorder) as load:
            load.wait_for_acknowledged(50)
            old = cluster.wait_for_leader()
            majority = cluster.others(old)
            cluster.wait_until_writable(old, "fenced", "before")
            network.isolate(old.name)
            with old.client() as client, pytest.raises((CallError, NoAnswer)):
                client.get("fenced", 1500)
            with old.client() as client, pytest.raises((CallError, NoAnswer)):
                client.put("fenced", "from the minority", 1500)
            new = cluster.wait_for_leader(majority)
            cluster.wait_until_writable(new, "fenced", "from the majority")
            wait_until(
                lambda: (old.status() or {}).get("role") not in {None, "leader"},
                f"{old.name} gives up leadership",
            )
            status = old.wait_until_up()
            assert not status["writable"]
            assert status["reason"]
            with old.client() as client, pytest.raises(CallError, match="NoQuorum"):
                client.get("fenced", 1000)
            load.wait_for_acknowledged(50)
            network.heal()
            load.wait_for_acknowledged(50)
        cluster.wait_for_leader()
        cluster.wait_until_converged()
        for node in cluster:
            assert read_back(node, ["fenced"], Recorder()) == {"fenced": "from the majority"}
            read_back(node, KEYS, recorder)
    assert_linearizable(recorder.operations())


def test_isolated_follower_keeps_its_term_and_comes_back() -> None:
    """pitfall 18: the term stays the same although the follower repeatedly asks for pre-votes."""
    with partitionable_cluster() as (cluster, network):
        leader = cluster.wait_for_leader()
        follower = cluster.others(leader)[0]
        network.isolate(follower.name)
        term = follower.wait_for_pre_votes(1)["term"]
        assert follower.wait_for_pre_votes(2)["term"] == term
        cluster.wait_until_writable(leader, "a", "1")
        network.heal()
        cluster.wait_for_leader()
        cluster.wait_until_converged()


def test_every_one_way_partition_leaves_a_majority_that_works() -> None:
    """pitfall 14, 22, 23: for all six directions. The node with all its links works."""
    recorder = Recorder()
    with partitionable_cluster() as (cluster, network):
        with Load(list(cluster), recorder=recorder, clients=6) as load:
            for source, target in itertools.permutations(NAMES, 2):
                network.cut(source, target)
                whole = next(name for name in NAMES if name not in {source, target})
                cluster.wait_until_writable(cluster[whole], "probe", f"{source} {target}")
                term = cluster[whole].wait_until_up()["term"]
                load.wait_for_acknowledged(40)
                later = cluster[whole].wait_until_up()["term"]
                assert later <= term + 5, "elections without end"
                network.heal()
                cluster.wait_for_leader()
        cluster.wait_until_converged()
        for node in cluster:
            read_back(node, KEYS, recorder)
    assert_linearizable(recorder.operations())


def test_writes_continue_during_a_partition_between_two_followers() -> None:
    """pitfall 23: both still hear the leader."""
    with partitionable_cluster() as (cluster, network):
        leader = cluster.wait_for_leader()
        one, other = cluster.others(leader)
        network.cut(one.name, other.name)
        network.cut(other.name, one.name)
        for number in range(20):
            cluster.wait_until_writable(leader, "a", str(number))
            cluster.wait_until_writable(one, "b", str(number))
        network.heal()
        cluster.wait_until_converged()


def test_a_write_is_acknowledged_although_its_node_catches_up_by_a_snapshot() -> None:
    """The entry waits in the sockets of frozen followers, and then their leader is partitioned."""
    limits = {
        "segment_bytes": 2 << 20,
        "snapshot_log_bytes": 4 << 20,
        "log_memory_bytes": 2 << 20,
        "log_tail_bytes": 0,
    }
    with partitionable_cluster(**STEADY, limits=limits) as (cluster, network):
        old = cluster.wait_for_leader()
        others = cluster.others(old)
        with Client(old.socket, timeout=120) as client, ThreadPoolExecutor() as thread:
            for node in others:
                node.pause()
            put = thread.submit(client.put, "once", "1")
            wait_until(lambda: old.wait_until_up()["role"] != "leader", f"{old.name} gives up")
            network.isolate(old.name)
            for node in others:
                node.resume()
            with Client(cluster.wait_for_leader(others).socket, timeout=60) as writer:
                for _ in range(100):
                    writer.put("filler", bytes(200_000))
            network.heal()
            assert [put.result().revision] == [each.revision for each in client.history("once")]
        assert "is installing a snapshot" in old.log

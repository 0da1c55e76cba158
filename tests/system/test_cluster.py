"""Clusters of real processes elect, replicate, and survive crashes, freezes and restarts."""

from __future__ import annotations

import contextlib
import random

import pytest

from tests.support.daemons.client import CallError, decode, encode
from tests.support.daemons.cluster import Cluster
from tests.support.daemons.load import Load, assert_linearizable, assert_same_state, read_back
from tests.support.history import Recorder
from tests.support.waiting import wait_until

KEYS = [f"key{number}" for number in range(4)]


@pytest.mark.smoke
def test_three_nodes_elect_replicate_and_serve_from_any_node() -> None:
    with Cluster(3).start() as cluster:
        for number, node in enumerate(cluster):
            with node.client() as client:
                client.put(f"at {node.name}", str(number))
        for node in cluster:
            with node.client() as client:
                values = [client.get(f"at {name}") for name in cluster.nodes]
                assert values == ["0", "1", "2"], f"read at {node.name}"
                assert client.get("never written") is None
        cluster.wait_until_converged()
        for node in cluster:
            with node.client() as client:
                assert client.get("at node1", stale=True) == "0"


@pytest.mark.smoke
def test_a_single_node_keeps_its_data_over_restarts() -> None:
    with Cluster(1).start() as cluster:
        node = cluster["node1"]
        with node.client() as client:
            client.put("a", "1")
        node.kill()
        cluster.start()
        with node.client() as client:
            assert client.get("a") == "1"
        node.stop()
        cluster.start()
        with node.client() as client:
            assert client.get("a") == "1"


def test_kill_of_the_leader_under_load_loses_nothing() -> None:
    """pitfall 48, 64, 79, 86: every acknowledged write is kept, and the history is linearizable."""
    recorder = Recorder()
    with Cluster(3).start() as cluster:
        with Load(list(cluster), recorder=recorder) as load:
            for _ in range(3):
                load.wait_for_acknowledged(100)
                leader = cluster.wait_for_leader()
                leader.kill()
                cluster.wait_for_leader()
                load.wait_for_acknowledged(100)
                leader.start()
                leader.wait_until_up()
            load.wait_for_acknowledged(100)
        for node in cluster:
            read_back(node, KEYS, recorder)
        assert_same_state(cluster)
    assert_linearizable(recorder.operations())


@pytest.mark.parametrize("append_bytes", [64 << 10, 1 << 20])
def test_follower_far_behind_catches_up_by_a_snapshot(append_bytes: int) -> None:
    """pitfall 50, 52, 59: the leader no longer has the log that the follower needs. This also works
    after a kill, while clients write, and if the limit for messages is smaller than a chunk.
    """
    limits = {
        "entry_bytes": 64 << 10,
        "append_bytes": append_bytes,
        "log_memory_bytes": append_bytes,
        "segment_bytes": 128 << 10,
        "snapshot_log_bytes": 512 << 10,
    }
    with Cluster(3, limits=limits).start() as cluster:
        leader = cluster.wait_for_leader()
        follower = cluster.others(leader)[0]
        cluster.wait_until_converged()
        first_missed = follower.log_indexes().stop
        follower.kill()
        with leader.client() as client:
            for number in range(90):
                client.put(f"key{number % 7}", f"{number} " + "x" * 30_000)
        leader.wait_for_compaction(first_missed)
        follower.start()
        assert_same_state(cluster)
        assert follower.log_indexes().start > first_missed
        follower.kill()
        cluster.start()
        cluster.wait_until_writable(follower, "key1", "new")
        assert_same_state(cluster)


@pytest.mark.smoke
def test_reads_resume_after_a_kill_without_any_write() -> None:
    """pitfall 85: a new leader answers reads even if nobody writes."""
    with Cluster(3).start() as cluster:
        leader = cluster.wait_for_leader()
        with leader.client() as client:
            client.put("a", "1")
        leader.kill()
        for node in cluster.running:
            assert read_back(node, ["a"], Recorder()) == {"a": "1"}


def test_a_frozen_leader_serves_no_stale_read_when_it_resumes() -> None:
    """pitfall 80, 83: the old leader still believes that it leads, so it must confirm its
    leadership before it responds.
    """
    recorder = Recorder()
    with Cluster(3).start() as cluster:
        with Load(list(cluster), recorder=recorder) as load:
            for _ in range(2):
                load.wait_for_acknowledged(50)
                leader = cluster.wait_for_leader()
                leader.pause()
                try:
                    cluster.wait_for_leader(cluster.others(leader))
                    load.wait_for_acknowledged(30)
                finally:
                    leader.resume()
                load.wait_for_acknowledged(50)
        assert_same_state(cluster)
        for node in cluster:
            read_back(node, KEYS, recorder)
    assert_linearizable(recorder.operations())


def test_a_read_that_waited_in_a_frozen_leader_is_not_stale() -> None:
    """pitfall 80, 81, 83: the read reaches the leader's socket before the leader notices that time
    has passed.
    """
    with Cluster(3).start() as cluster, contextlib.ExitStack() as connections:
        old = cluster.wait_for_leader()
        cluster.wait_until_writable(old, "a", "old")
        clients = [connections.enter_context(old.client()) for _ in range(20)]
        old.pause()
        try:
            for client in clients:
                client.send("KV.Get", key=encode("a"), timeout_ms=5000)
            new = cluster.wait_for_leader(cluster.others(old))
            cluster.wait_until_writable(new, "a", "new")
        finally:
            old.resume()
        for client in clients:
            try:
                value = decode(client.receive()["item"]["value"])
            except CallError as error:
                assert error.name == "NoQuorum"
            else:
                assert value == "new"


def test_the_others_continue_while_a_follower_is_frozen() -> None:
    """The follower is reported as unreachable, and follows the leader again when it resumes."""
    with Cluster(3).start() as cluster:
        leader = cluster.wait_for_leader()
        follower = cluster.others(leader)[0]
        follower.pause()
        try:
            wait_until(
                lambda: not leader.member(follower.name)["reachable"],
                f"{leader.name} misses {follower.name}",
            )
            cluster.wait_until_writable(leader)
        finally:
            follower.resume()
        cluster.wait_for_leader()
        assert_same_state(cluster)


def test_killing_all_nodes_under_load_loses_nothing() -> None:
    recorder = Recorder()
    with Cluster(3).start() as cluster:
        with Load(list(cluster), recorder=recorder) as load:
            for _ in range(2):
                load.wait_for_acknowledged(150)
                cluster.kill_all()
                cluster.start()
            load.wait_for_acknowledged(100)
        for node in cluster:
            read_back(node, KEYS, recorder)
    assert_linearizable(recorder.operations())


def test_staggered_restarts_never_lower_a_term() -> None:
    """pitfall 1: terms and votes are kept, and all acknowledged keys are there after each round."""
    dice = random.Random(1)
    terms = dict.fromkeys(["node1", "node2", "node3"], 0)
    with Cluster(3).start() as cluster:
        for number in range(3):
            with cluster.wait_for_leader().client() as client:
                client.put(f"key{number}", str(number))
            cluster.kill_all()
            nodes = list(cluster)
            dice.shuffle(nodes)
            for node in nodes:
                node.start()
                term = node.wait_until_up()["term"]
                assert term >= terms[node.name], f"{node.name} was in term {terms[node.name]}"
                terms[node.name] = term
            cluster.wait_for_leader()
            for node in nodes:
                term = node.wait_until_up()["term"]
                assert term >= terms[node.name]
                terms[node.name] = term
                expected = {f"key{each}": str(each) for each in range(number + 1)}
                assert read_back(node, list(expected), Recorder()) == expected


def test_calls_without_a_quorum_fail_with_a_clear_error() -> None:
    """pitfall 87: the call fails instead of hanging. Status works, and nothing was changed."""
    with Cluster(3).start() as cluster:
        leader = cluster.wait_for_leader()
        with leader.client() as client:
            client.put("a", "1")
        for node in cluster.others(leader):
            node.kill()
        status = wait_until(
            lambda: (found := leader.status()) and found["role"] == "pre-candidate" and found,
            f"{leader.name} notices that it is alone",
        )
        assert status
        assert not status["writable"]
        assert status["reason"]
        assert status["failures_tolerated"] == 0
        with leader.client() as client:
            for call in (lambda: client.put("a", "2", 1000), lambda: client.get("a", 1000)):
                with pytest.raises(CallError, match="NoQuorum") as caught:
                    call()
                assert caught.value.parameters["reason"]
            assert client.get("a", stale=True) == "1"
        cluster.start()
        assert read_back(leader, ["a"], Recorder()) == {"a": "1"}

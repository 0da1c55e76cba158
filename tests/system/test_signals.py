"""Real nodes exit cleanly on SIGTERM and SIGINT in every role, and reload on SIGHUP."""

from __future__ import annotations

import signal

import pytest

from tests.support.daemons.cluster import STEADY, Cluster
from tests.support.daemons.load import Load, assert_linearizable
from tests.support.history import Recorder
from tests.support.waiting import wait_until


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_leader_transfers_leadership_before_it_exits(number: signal.Signals) -> None:
    """pitfall 92, 93: the next term begins because the leader asked for it, under load."""
    recorder = Recorder()
    with Cluster(3, **STEADY).start() as cluster:
        with Load(list(cluster), recorder=recorder, clients=4) as load:
            load.wait_for_acknowledged(50)
            leader = cluster.wait_for_leader()
            leader.signal(number)
            leader.wait_for_exit(0)
            load.wait_for_acknowledged(50)
            successor = cluster.wait_for_leader()
        assert successor is not leader
        assert "is transferring leadership" in leader.log_of_this_life
        leader.start()
        cluster.wait_for_leader()
        cluster.wait_until_converged()
    assert_linearizable(recorder.operations())


def test_followers_candidates_and_single_nodes_exit_on_sigterm() -> None:
    """pitfall 58, 97: the exit status is 0 in every role. The test above covers the leader."""
    with Cluster(3).start() as cluster:
        leader = cluster.wait_for_leader()
        follower, other = cluster.others(leader)
        cluster.wait_until_converged()
        follower.stop()
        other.kill()
        leader.stop()
        leader.start()
        leader.wait_until_up()
        wait_until(
            lambda: (leader.status() or {}).get("role") in {"pre-candidate", "candidate"},
            f"{leader.name} stands for election, alone",
        )
        leader.stop()
    with Cluster(1).start() as single:
        single["node1"].stop()


def test_a_node_exits_on_sigterm_right_after_its_start() -> None:
    """pitfall 97: the other nodes are down, and the first election has not yet begun."""
    with Cluster(3) as cluster:
        node = cluster["node1"]
        for _ in range(3):
            node.start()
            node.wait_for_log("node1 started: raftd")
            node.stop()


@pytest.mark.smoke
def test_sighup_reloads_the_log_levels() -> None:
    with Cluster(1, log="warning").start() as cluster:
        node = cluster["node1"]
        assert "debug" not in node.log_of_this_life.lower()
        node.settings["log"] = "debug"
        node.write_config()
        node.signal(signal.SIGHUP)
        node.wait_for_log("log levels are now debug")
        node.settings["log"] = "nonsense"
        node.write_config()
        node.signal(signal.SIGHUP)
        node.wait_for_log("keeping the old log levels")
        cluster.wait_until_writable(node)

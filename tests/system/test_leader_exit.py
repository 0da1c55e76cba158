"""Followers notice that their leader's process has exited, and a firewall does not mislead them."""

from __future__ import annotations

from functools import partial

from tests.support.certificates import needs_openssl
from tests.support.daemons.cluster import STEADY, Cluster
from tests.support.daemons.node import Node
from tests.support.waiting import wait_until
from tests.system.certified import encrypted, issue
from tests.system.partitions import PORT, partitionable_cluster

HINT = "refuses connections"


def _follows_again(follower: Node) -> bool:
    """Return whether the follower has had a hint, and has heard from a leader since."""
    follower.status()  # The firewall resets a connection only when it is used.
    _, _, after_hint = follower.log.partition(HINT)
    return "follows leader" in after_hint


@needs_openssl
def test_followers_notice_that_the_leader_was_killed() -> None:
    with Cluster(3, addresses=encrypted(), **STEADY) as cluster:
        issue(cluster)
        leader = cluster.start().wait_for_leader()
        followers = cluster.others(leader)
        for follower in followers:
            cluster.wait_until_writable(follower)  # it has a connection to the leader
        leader.kill()
        for follower in followers:
            cluster.wait_until_writable(follower)
        assert any(f"{leader.name} {HINT}" in follower.log for follower in followers)


def test_a_firewall_that_misleads_one_node_at_a_time_causes_no_election() -> None:
    with partitionable_cluster(**STEADY) as (cluster, network):
        leader = cluster.wait_for_leader()
        term = leader.wait_until_up()["term"]
        followers = cluster.others(leader)
        for follower in followers:
            cluster.wait_until_writable(follower)
            network.reject([follower.name], leader.name, PORT)
            wait_until(partial(_follows_again, follower), f"{follower.name} follows again")
            cluster.wait_until_writable(leader)
            network.heal()
            cluster.wait_until_writable(follower)
            assert follower.log.count(HINT) == 1

        protected, other = followers
        network.reject([leader.name, other.name], protected.name, PORT)
        wait_until(lambda: "refused" in str(leader.member(protected.name)), "the leader notices")
        cluster.wait_until_writable(other)
        network.heal()
        cluster.wait_until_converged()
        assert {node.wait_until_up()["term"] for node in cluster} == {term}


def test_a_leader_that_rejects_all_followers_is_replaced() -> None:
    """The followers cannot forward any call to it. If both get the hint between two heartbeats,
    they elect a successor. Otherwise, the leader transfers leadership."""
    with partitionable_cluster() as (cluster, network):
        leader = cluster.wait_for_leader()
        followers = cluster.others(leader)
        network.reject([follower.name for follower in followers], leader.name, PORT)
        for follower in followers:
            cluster.wait_until_writable(follower)
        assert cluster.wait_for_leader(followers) is not leader
        network.heal()
        cluster.wait_until_converged()

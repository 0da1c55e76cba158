"""Upgrades from the first release of 0.1.0, which require all nodes to be upgraded at once.

Nodes of that release and current nodes refuse each other.
"""

from random import Random

from tests.compatibility.upgrade.live.checks import wait_until_equal
from tests.compatibility.upgrade.live.steps import encrypted
from tests.compatibility.upgrade.releases import CURRENT, V0_1_0A, install, raftctl
from tests.compatibility.upgrade.scenarios import (
    add_member,
    cluster_of,
    keys_of,
    wait_for_check,
    wait_for_level,
    write,
)
from tests.support.waiting import wait_until

REFUSAL = "stop all nodes, install the same version on all"


def upgrade(*nodes):
    for node in nodes:
        node.kill()
        install(CURRENT, node)
        node.start()


def test_old_and_new_nodes_refuse_each_other_and_lose_no_keys():
    with encrypted(V0_1_0A) as cluster:
        first, second, third = cluster
        wait_for_level(V0_1_0A, first)
        write(V0_1_0A, first, Random(1))
        wait_for_check(V0_1_0A, first)
        upgrade(first)
        first.wait_for_log(REFUSAL)
        second.wait_for_log("version 2 of the peer protocol")
        cluster.wait_for_leader([second, third])
        write(V0_1_0A, second, Random(2))
        raftctl(V0_1_0A, second, "snapshot take")
        keys = keys_of(third)
        upgrade(second)
        cluster.wait_for_leader([first, second])
        assert keys_of(first) == keys
        cluster.wait_until_writable(first, "new")
        wait_until(lambda: REFUSAL in str(first.status()), "the status says why")
        assert "not a command this version knows" not in third.log
        upgrade(third)
        wait_until_equal(cluster)
        assert keys_of(third) == keys_of(first) != keys


def test_a_new_member_refuses_the_old_nodes_until_they_are_upgraded():
    with cluster_of(V0_1_0A, 3).start() as cluster:
        write(V0_1_0A, cluster["node1"], Random(3))
        keys = keys_of(cluster["node1"])
        new = add_member(cluster, "node4", CURRENT)
        new.wait_for_log(REFUSAL)
        upgrade(*cluster.others(new))
        wait_until_equal(cluster)
        assert keys_of(new) == keys

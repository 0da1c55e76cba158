"""Upgrades of clusters that are below the baseline feature level, while a member is missing."""

from random import Random

import pytest

from raftd.state_machine import features
from tests.compatibility.upgrade.history import PREVIOUS, V0_3_0
from tests.compatibility.upgrade.live.checks import context_of, wait_until_equal
from tests.compatibility.upgrade.releases import CURRENT, LEVELS, install
from tests.compatibility.upgrade.scenarios import cluster_of, keys_of, wait_for_level, write
from tests.support.daemons.client import CallError
from tests.support.waiting import wait_until


def upgrade(node):
    if node.running:
        node.stop()
    install(CURRENT, node)
    node.start()


def test_a_node_of_0_3_0_that_returns_after_the_level_has_risen_exits_and_loses_nothing():
    with cluster_of(V0_3_0, 3).start() as cluster:
        first, second, late = cluster
        for node in cluster:
            wait_for_level(V0_3_0, node)
        write(V0_3_0, first, Random(1))
        old_keys = keys_of(late)
        cluster.kill_all()
        upgrade(first)
        upgrade(second)
        cluster.wait_for_leader()
        assert keys_of(first) == old_keys
        write(CURRENT, first, Random(2))
        keys = keys_of(first)

        late.start()
        late.wait_for_exit(65)
        assert f"feature level {features.BASELINE}" in late.log_of_this_life
        assert context_of(late).level == LEVELS[V0_3_0]

        upgrade(late)
        wait_until_equal(cluster)
        assert keys_of(late, stale=True) == keys
        assert "corrupt" not in late.log


def wait_for_refused_write(node):
    def is_refused():
        with node.client() as client, pytest.raises(CallError, match="NoQuorum") as refusal:
            client.put("refused", "x", 1000)
        return f"feature level {features.BASELINE}" in str(refusal.value)

    wait_until(is_refused, f"{node.name} explains why it cannot write")


@pytest.mark.parametrize("remedy", ["the member returns", "an upgraded node leads"])
def test_an_upgraded_follower_writes_only_when_the_level_has_risen(remedy):
    """The leader of the previous release raises the level only if all members respond."""
    with cluster_of(PREVIOUS, 3) as cluster:
        leader, follower, missing = cluster
        follower.settings["priority"] = 0
        leader.start()
        follower.start()
        wait_until(lambda: cluster.wait_for_leader() is leader, f"{leader.name} leads")
        write(PREVIOUS, follower, Random(1))

        upgrade(follower)
        cluster.wait_until_writable(leader)
        follower.wait_until_up()
        keys = keys_of(leader)
        wait_for_refused_write(follower)
        assert keys_of(follower) == keys
        assert context_of(follower).level == 0

        if remedy == "the member returns":
            missing.start()
        else:
            upgrade(leader)
        cluster.wait_until_writable(follower, "accepted")
        wait_until_equal(cluster.start())  # A node that stops too early never hashes its tables.
        for node in (missing, leader):
            upgrade(node)
            cluster.wait_for_leader()
        wait_until_equal(cluster)
        accepted = b"accepted".hex()
        for node in cluster:
            assert [row for row in keys_of(node) if row[0] != accepted] == keys

"""An agent with a lease starts nothing while the cluster that its own replaces is running."""

from raftd.findings import CLUSTER, Fact
from raftd.workloads.keys import OLD_VOTERS
from tests.raftd.ha.agent.elections import make_world
from tests.raftd.ha.agent.elections_nodes import NODES
from tests.raftd.ha.agent.steps import three

__all__ = ["make_world", "three"]


def see_old_cluster(world, fact):
    for name in NODES:
        world.nodes.cluster[name].node.old_cluster._fact = fact


def test_a_standby_waits_while_the_old_cluster_responds(three):
    world = three()
    world.put(OLD_VOTERS, "{}")
    see_old_cluster(world, Fact("old-cluster-running", "the old cluster responds", None, CLUSTER))
    world.run(5)
    assert world.running() == ["node1"]
    world["node1"].stop_elect()
    world.run(10)
    assert world.running() == []
    see_old_cluster(world, None)
    world.run(3)
    assert len(world.running()) == 1

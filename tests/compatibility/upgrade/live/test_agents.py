"""Agents and watchdog daemons of this release and of the previous one manage the same set."""

import json

from tests.compatibility.upgrade import site
from tests.compatibility.upgrade.agents import TTL_S, Agents
from tests.compatibility.upgrade.elections import despite_elections
from tests.compatibility.upgrade.fencing import Fencing, now
from tests.compatibility.upgrade.history import PREVIOUS
from tests.compatibility.upgrade.live.checks import wait_until_equal
from tests.compatibility.upgrade.live.steps import lead_and_serve, restart
from tests.compatibility.upgrade.releases import (
    CURRENT,
    NOT_NOW,
    raftctl,
)
from tests.compatibility.upgrade.scenarios import cluster_of
from tests.support.waiting import wait_until
from tests.system.loopback import needs_namespaces


@needs_namespaces
def test_old_agents_and_a_hold_outlive_the_upgrade():
    with cluster_of(PREVIOUS, 3) as cluster:
        site.form(PREVIOUS, cluster)
        site.admit_client(PREVIOUS, cluster)
        first, second, third = cluster
        agents = cluster.belongings.enter_context(Agents(cluster))
        agents.start_all(PREVIOUS)
        raftctl(PREVIOUS, second, "units hold app")
        for node in cluster:
            restart(cluster, node, CURRENT)
        wait_until_equal(cluster)
        lead_and_serve(PREVIOUS, cluster, third)

        agents.start(CURRENT, first)  # it takes the hold over
        raftctl(CURRENT, second, "units resume app")
        agents.wait_for(PREVIOUS, node1="runs", node2="waits", node3="waits")
        assert agents.changes == ["start node1"]

        raftctl(CURRENT, first, "units move app node2")  # from a new agent to an old one
        agents.wait_for(CURRENT, node1="waits", node2="runs", node3="waits")
        raftctl(CURRENT, first, "units hold app")
        raftctl(CURRENT, first, "units resume app")
        agents.wait_for(PREVIOUS, node1="waits", node2="runs", node3="waits")
        raftctl(PREVIOUS, third, "units move app node1")
        agents.wait_for(CURRENT, node1="runs", node2="waits", node3="waits")
        raftctl(CURRENT, third, "units move app node3")
        agents.wait_for(CURRENT, node1="waits", node2="waits", node3="runs")
        agents.start(CURRENT, third)  # it takes the running service over
        raftctl(PREVIOUS, first, "units hold app")
        agents.wait_for(PREVIOUS, node3="is held")
        assert agents.changes == [
            *("start node1", "stop node1", "start node2", "stop node2"),
            *("start node1", "stop node1", "start node3"),
        ]


def records(node, prefix):
    """Return the values below a prefix, by key."""
    with node.client() as client:
        found = despite_elections(client.items, prefix)
    return {key: value for key, (value, _) in found.items()}


def preference(release, node):
    return json.loads(raftctl(release, node, "-o json units"))["preference"]


def wait_for_renewal(fencing, holder):
    """Wait until the holder's agent has moved its deadline. The set must stay fenced meanwhile."""
    longest_s = TTL_S + 10  # A direct lease gets a grace period.

    def deadline():
        found = fencing.deadline(holder)
        assert found is not None, f"the set is not fenced on {holder.name}"
        assert found <= now() + longest_s, "the watchdog would be fed after the lease has expired"
        return found

    before = deadline()
    wait_until(lambda: deadline() > before, f"the agent on {holder.name} renews its lease")
    fencing.wait_for_feed(holder)


def start_fenced_set(cluster):
    """Start the watchdog daemons and agents of the previous release. node1 runs the service."""
    agents = cluster.belongings.enter_context(Agents(cluster, fenced=True))
    fencing = cluster.belongings.enter_context(Fencing(cluster))
    for node in cluster:
        fencing.start(PREVIOUS, node)
    agents.start_all(PREVIOUS)
    return agents, fencing


@needs_namespaces
def test_new_agents_take_over_a_fenced_set_without_a_restart():
    with cluster_of(PREVIOUS, 3).start() as cluster:
        first, _, third = cluster
        agents, fencing = start_fenced_set(cluster)
        queue = records(first, "raftd/units/")
        for node in cluster:
            restart(cluster, node, CURRENT)
        wait_until_equal(cluster)
        wait_for_renewal(fencing, first)  # The old agent works with the new node.

        for node in cluster:
            agents.start(CURRENT, node)
        wait_for_renewal(fencing, first)  # The old watchdog daemon serves the new agent.
        fencing.start(CURRENT, first)
        wait_for_renewal(fencing, first)

        agents.wait_for(PREVIOUS, node1="runs", node2="waits", node3="waits")
        assert agents.changes == ["start node1"]
        assert records(first, "raftd/units/") == queue, "an agent has not kept its lease"
        reports = [json.loads(each) for each in records(first, "raftd/agents/").values()]
        assert [each["fence"] for each in reports] == ["on"] * 3

        raftctl(PREVIOUS, first, "units move app node3")
        agents.wait_for(CURRENT, node1="waits", node2="waits", node3="runs")
        wait_for_renewal(fencing, third)
        assert fencing.deadline(first) is None
        assert agents.changes == ["start node1", "stop node1", "start node3"]


@needs_namespaces
def test_old_and_new_agents_follow_the_same_preference():
    with cluster_of(PREVIOUS, 3).start() as cluster:
        first, second, third = cluster
        agents, fencing = start_fenced_set(cluster)
        raftctl(PREVIOUS, first, "units prefer app node1 node3 --return-after 1s")
        for node in cluster:
            restart(cluster, node, CURRENT)
        wait_until_equal(cluster)
        agents.start(CURRENT, first)
        stored = {"nodes": ["node1", "node3"], "return_after_ms": 1000, "suspended": False}
        assert preference(CURRENT, second) == preference(PREVIOUS, second) == stored
        assert agents.changes == ["start node1"]

        # node2 is next in the queue, but the old agent on node3 is preferred.
        raftctl(CURRENT, second, "drain node1", repeat_on=NOT_NOW)
        agents.wait_for(CURRENT, node3="runs")
        wait_for_renewal(fencing, third)
        raftctl(CURRENT, second, "undrain node1")  # The new agent asks the old one for the set.
        agents.wait_for(PREVIOUS, node1="runs", node2="waits", node3="waits")

        raftctl(CURRENT, second, "units prefer app node3 --return-after 1s")  # And the reverse.
        agents.wait_for(PREVIOUS, node1="waits", node2="waits", node3="runs")
        assert agents.changes == [
            *("start node1", "stop node1", "start node3", "stop node3"),
            *("start node1", "stop node1", "start node3"),
        ]

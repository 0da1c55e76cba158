"""Sets that contain one address under different names, with real agents in virtual time."""

from __future__ import annotations

from functools import partial

from tests.raftd.ha.agent.elections import make_world
from tests.raftd.ha.agent.elections_host import ADDRESS

__all__ = ["make_world"]

NARROW, WIDE = (f"raftd-address@192.0.2.10-{length}.service" for length in (25, 16))


def test_an_address_with_two_prefix_lengths_is_on_one_host_and_the_other_waits(make_world):
    world = make_world("node1", "node2")
    for machine, name in zip(world.machines.values(), (NARROW, WIDE), strict=True):
        machine.elected = name
        machine.elect()
        world.run(2)
    assert world["node2"].said[-1] == (
        "waits for raftd-address@192.0.2.10,"
        f" which node1 has with another prefix length in {NARROW}"
    )
    world["node1"].stop_elect()
    world.run(2)
    assert world.running() == ["node2"]


def test_a_set_queues_for_an_ip_only_when_it_has_the_locks_of_its_units(make_world):
    """Agents of 0.7.0 take the locks in this order, so another order could deadlock with them."""
    world = make_world("node1", "node2")
    world["node2"].elected = "other.service"
    for machine in world.machines.values():
        machine.needs_address = True
        machine.elect()
        world.run(2)

    def queued_for(lock):
        return [claim.node for claim in world.do(partial(world.nodes.claims, lock))]

    assert queued_for(ADDRESS) == ["node1", "node2"]
    assert queued_for("raftd-address@192.0.2.10") == ["node1"]

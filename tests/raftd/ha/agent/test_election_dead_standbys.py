"""A planned move never passes the lock to a standby whose agent is gone."""

from __future__ import annotations

import random

import pytest

from raftd.workloads import preferences
from raftd.workloads.keys import PREFERENCES, place_of
from raftd.workloads.status import QueueStatus
from tests.raftd.ha.agent.elections import UNIT, World, make_world
from tests.raftd.ha.agent.steps import hold, move_request, running_world

pytestmark = pytest.mark.long

__all__ = ["make_world", "running_world"]

FAILBACK = preferences.encode(preferences.Preference(("node3",), 1))
PLANS = {
    "move": lambda world: move_request(world, "node3"),
    "move-there": lambda world: move_request(world, "node2"),
    "drain": lambda world: world.drain("node1"),
    "failback": lambda world: world.put(f"{PREFERENCES}{UNIT}", FAILBACK),
    "stop": lambda world: world["node1"].stop_elect(),
}


@pytest.mark.parametrize("plan", PLANS)
@pytest.mark.parametrize("returns", ["nothing", "node", "agent"])
@pytest.mark.parametrize("fault", ["stop", "power", "kill"])
def test_a_planned_move_skips_a_dead_standby(world: World, fault, returns, plan) -> None:
    chance, standby = random.Random(f"{fault} {returns} {plan}"), world["node2"]
    world.run(chance.uniform(0, 3))
    if fault != "kill" or returns == "nothing":
        world.nodes.restart("node2", 99 if returns == "nothing" else 5, is_planned=fault == "stop")
        world.run(0.2)
    if fault == "stop":
        standby.stop_elect()
    else:
        standby.kill_elect(restart=False)
    if fault == "power":
        standby.files.reboot()
    # A node needs contact with the leader, and then gives its agents two seconds to connect.
    world.run({"nothing": 0, "node": 9, "agent": 6}[returns] + chance.uniform(0, 1))
    if returns == "agent":
        standby.elect()
        world.run(0.3)
        assert [each.node for each in world.queue()].count("node2") == 1
    PLANS[plan](world)
    down_s = 0.0
    for _ in range(70):
        world.run(0.1)
        down_s += 0 if world.running() else 0.1
    assert down_s < 1
    assert (world.running() == ["node1"]) == (plan == "move-there" and returns != "agent")


def test_a_holder_without_an_agent_keeps_its_lock(world: World) -> None:
    world["node1"].kill_elect(restart=False)
    world.run(8)
    assert world.queue()[0].node == "node1"


def test_a_standby_that_has_just_become_the_holder_is_not_dequeued(world: World) -> None:
    locks, outdated = world.nodes._apis["node2"].locks, world.queue()
    world["node1"].stop_elect()
    world.run(2)

    async def read(*_, **__):
        return outdated

    locks.list = read
    world["node2"].kill_elect(restart=False)
    world.run(8)
    assert world.running() == ["node2"]


def test_a_holder_that_has_lost_its_lock_dequeues_nobody(world: World) -> None:
    first, second, _ = world.queue()
    queue = world["node1"].agent.queue
    write = queue.write

    def write_late(*operations, **conditions):
        queue.revoke(first.lease)
        return write(*operations, **conditions)

    world["node2"].cut()
    queue.write = write_late
    world["node1"].stop_elect()
    world.run(4)
    assert world.queue()[0].lease == second.lease


def test_restarts_and_reloads_keep_the_order(world: World) -> None:
    before, standby = [each.token for each in world.queue()], world["node2"]
    for act in (standby.kill_elect, standby.reload_elect, lambda: world.nodes.restart("node2", 2)):
        act()
        world.run(7)
        assert [each.token for each in world.queue()] == before


def test_a_dequeued_standby_returns_with_its_current_status(world: World) -> None:
    world["node2"].has_program = False
    world.run(70)
    world.nodes.restart("node2", 3)
    world.run(1)
    world.put(place_of(UNIT, world.queue()[1].lease), None)
    world.run(6)
    assert QueueStatus.of(world.states()["node2"]) is QueueStatus.CANNOT_START


def test_nobody_is_dequeued_during_a_hold(world: World) -> None:
    hold(world, "node1")
    world.run(3)
    world["node2"].kill_elect(restart=False)
    world.run(5)
    assert "node2" in world.states()

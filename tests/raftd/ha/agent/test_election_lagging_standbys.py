"""A working set is never stopped for a standby whose node is known to be unable to write."""

from __future__ import annotations

from errno import ENOSPC

import pytest

from raftd.ha.agent.states import State
from raftd.storage.disk import DiskFull
from tests.raftd.ha.agent.elections import World, make_world
from tests.raftd.ha.agent.steps import move_request, running_world, seconds_until
from tests.raftd.node.cluster import Held
from tests.raftd.node.faults import failing

pytestmark = pytest.mark.long

__all__ = ["make_world", "running_world"]


def fill_disk(world: World, name: str = "node2"):
    host = world.nodes.cluster[name]
    return failing(host, DiskFull("write", host.directory, ENOSPC))


def delay_saves(world: World):
    saves = Held(world.nodes.cluster["node2"], "save")
    return lambda: world.nodes.outbox.append(saves.release)


def block_leader(world: World):
    world.nodes.block_calls("node2", ["node3"])
    return lambda: world.nodes.block_calls("node2", [])


PLANS = {
    "move": lambda world: move_request(world, "node2"),
    "drain": lambda world: world.drain("node1"),
    "stop": lambda world: world["node1"].stop_elect(),
}


@pytest.mark.parametrize("fault", [fill_disk, delay_saves, block_leader])
@pytest.mark.parametrize(
    "plan, has_third_host, holder",
    [
        ("drain", True, "node3"),
        ("drain", False, "node1"),
        ("move", True, "node1"),
        ("stop", True, "node3"),
    ],
)
def test_a_planned_move_skips_the_standby_until_it_has_recovered(
    world: World, fault, plan, has_third_host, holder
) -> None:
    if not has_third_host:
        world["node3"].stop_elect()
        world.run(1)
    repair = fault(world)
    world.put("key", "value")
    world.run(8)
    assert "node2" in world.states()

    PLANS[plan](world)
    down_s = 0.0
    for _ in range(150):
        world.run(0.1)
        down_s += 0 if world.running() else 0.1
    assert down_s < 1
    assert world.running() == [holder]
    assert world["node1"].starts == 1

    repair()
    seconds_until(world, lambda: "node2" in world.states(), 40)


def test_restarting_the_agent_moves_a_set_off_a_host_with_a_full_disk(world: World) -> None:
    """`raftctl units move` suggests this restart."""
    fill_disk(world, "node1")
    world.put("key", "value")
    world.run(8)
    world["node1"].stop_elect()
    seconds_until(world, lambda: world["node1"].agent.state is State.ENDED, 20)
    world["node1"].elect()
    seconds_until(world, lambda: world.running() == ["node2"], 15)

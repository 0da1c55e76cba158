"""The locks of an address that has left a running set, in virtual time."""

from __future__ import annotations

from functools import partial

import pytest

from raftd.ha.systemd.unit_set import lock_names
from tests.raftd.ha.agent.elections import ADDRESS, make_world
from tests.raftd.ha.agent.steps import hold, resume, three

__all__ = ["make_world", "three"]

pytestmark = pytest.mark.long

LOCKED = ["node1", "node1"]


def claimants(world):
    queues = [world.do(partial(world.nodes.claims, each)) for each in lock_names(ADDRESS)]
    return sorted(each.node for queue in queues for each in queue)


def drop_address(machine):
    machine.needs_address = False
    machine.files.reloads += 1
    machine.world.run(2)


@pytest.mark.parametrize("replace", ["elect", "reload_elect", "kill_elect"])
def test_any_agent_process_releases_the_locks_of_a_dropped_address(three, replace):
    world = three()
    holder, world.least = world["node1"], 1
    drop_address(holder)
    assert claimants(world) == LOCKED
    holder.has_address = False
    getattr(holder, replace)()
    world.run(2)
    assert (claimants(world), holder.starts) == ([], 1)


@pytest.mark.parametrize("obstacle", ["has_address", "keeps_address", "systemd_hangs"])
def test_a_lock_is_kept_until_its_unit_has_verifiably_stopped(three, obstacle):
    world = three()
    holder = world["node1"]
    drop_address(holder)
    holder.kill_elect()
    world.run(2)
    holder.has_address = False
    setattr(holder, obstacle, True)
    world.run(6)
    assert claimants(world) == LOCKED
    setattr(holder, obstacle, False)
    world.run(4)
    assert (claimants(world), world.running(), holder.starts) == ([], ["node1"], 1)


def test_an_address_that_is_dropped_in_maintenance_mode_is_released_afterwards(three):
    world = three()
    hold(world, "node1")
    world.run(3)
    drop_address(world["node1"])
    world["node1"].has_address = False
    resume(world)
    world.run(4)
    assert claimants(world) == []


def test_a_blocked_set_leaves_the_queue_for_a_dropped_address(make_world):
    world = make_world("node1", "node2")
    world.most, blocked = 2, world["node2"]
    blocked.elected = "other.service"
    for machine in world.machines.values():
        machine.needs_address = True
        machine.elect()
        world.run(2)
    assert "node2" in claimants(world)
    blocked.files.started = lambda: {ADDRESS}  # as if both sets were on one host
    drop_address(blocked)
    assert claimants(world) == LOCKED


@pytest.mark.parametrize("replace", ["reload_elect", "kill_elect"])
def test_the_next_process_still_supervises_a_dropped_address(three, replace):
    world = three()
    drop_address(holder := world["node1"])
    getattr(holder, replace)()
    world.run(3)
    assert [each.name for each in holder.agent.runner.former] == [ADDRESS]


def test_a_host_that_missed_the_move_of_an_address_does_not_keep_its_set_down(make_world):
    world = make_world("node1", "node2", "node3")
    world.most, world["node1"].elected = 2, "other.service"
    for name, machine in world.machines.items():
        machine.needs_address = name != "node3"
        machine.elect()
        world.run(2)
    world.run(30)
    assert (world.running(), world["node3"].starts) == (["node1", "node3"], 1)


def test_an_idle_holder_does_not_read_its_locks_again(three):
    world, calls = three(), []
    world["node1"].agent.queue.observe_calls(lambda name, *_: calls.append(name))
    world.run(10)
    assert calls
    assert "Range raftd/units/" not in calls

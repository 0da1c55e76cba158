"""Preferred hosts, the last holder and failback, in virtual time."""

from __future__ import annotations

import pytest

from raftd.workloads.keys import REBOOT
from raftd.workloads.services import RETURNED
from tests.raftd.ha.agent.elections import make_world
from tests.raftd.ha.agent.steps import (
    last_move,
    move_request,
    prefer,
    three,
)

pytestmark = pytest.mark.long

__all__ = ["make_world", "three"]


def test_a_preference_chooses_the_next_holder_but_moves_no_running_set(three):
    world = three()
    prefer(world, "node3", "node1")
    world.run(4)
    assert world.running() == ["node1"]
    world["node1"].end("signal")
    world.run(2)
    assert (world.running(), world["node2"].starts) == (["node3"], 0)
    move_request(world, "node2")
    world.run(4)
    assert (world.running(), world["node3"].starts) == (["node2"], 1)


def test_a_new_preference_does_not_interrupt_a_start(three):
    world = three()
    world["node2"].start_s = 10
    world["node1"].end("signal")
    world.run(1)
    prefer(world, "node3")
    world.run(12)
    assert (world.running(), world["node3"].starts) == (["node2"], 0)


def test_the_last_holder_starts_the_set_after_a_power_cut_of_all_hosts(three):
    world = three()
    move_request(world, "node3")
    world.run(3)
    for machine in world.machines.values():
        machine.power_off()
    world.run(5)
    for machine in world.machines.values():
        machine.heal()
        machine.elect()
        world.run(4)
    world.run(25)
    assert [each.starts for each in world.machines.values()] == [1, 0, 2]


def test_a_set_fails_back_when_the_preferred_host_has_been_eligible_long_enough(three):
    world = three()
    prefer(world, "node2", after_s=20)
    world.run(10)
    world["node2"].has_program = False
    world.run(5)
    world["node2"].has_program = True
    world.run(18)
    assert world.running() == ["node1"], "its time has begun again"
    world.put(REBOOT, "{}")
    world.run(10)
    assert world.running() == ["node1"]
    world.put(REBOOT, None)
    world.run(5)
    assert last_move(world) == ("node2", "node1", RETURNED)

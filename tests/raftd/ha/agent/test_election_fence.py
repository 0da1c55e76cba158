"""The agent with fencing, in virtual time."""

from __future__ import annotations

import pytest

from raftd.ha.local.settings import Settings
from raftd.workloads import agents
from raftd.workloads.keys import SERVICES
from raftd.workloads.services import Move, decode
from tests.raftd.ha.agent.elections import UNIT, make_world
from tests.raftd.ha.agent.steps import (
    FENCED,
    hold,
    move_request,
    report,
    resume,
    three,
)

pytestmark = pytest.mark.long

__all__ = ["make_world", "three"]


def test_a_host_that_cannot_stop_its_set_is_reset_before_a_standby_starts(three):
    world = three(FENCED)
    holder = world["node1"]
    assert report(world, "node1").fence == agents.FENCE_ON
    holder.has_leftovers = holder.disk_hangs = True
    holder.cut()
    world.run(1)
    world.run(holder.until - 4.9 - world.now)
    assert (world.running(), holder.watchdog.resets) == ([], 1)
    world.run(12)
    assert world.running() == ["node2"]


def test_without_a_watchdog_daemon_the_set_leaves_and_does_not_start(three):
    world = three(FENCED)
    for machine in world.machines.values():
        machine.watchdog.must_exit = True
    world.run(12)
    assert (world.running(), report(world, "node2").fence) == ([], agents.FENCE_MISSING)
    world["node3"].watchdog.start()
    world.run(4)
    assert (world.running(), world["node1"].watchdog.resets) == (["node3"], 0)


def test_a_move_after_the_stop_of_a_watchdog_daemon_is_no_failover(three):
    world = three(FENCED)
    world["node1"].watchdog.must_exit = True
    world.run(12)
    move = decode(Move(), world.get(f"{SERVICES}{UNIT}"))
    assert (move.before, move.node, move.is_failover) == ("node1", "node2", False)


def test_a_running_set_that_enables_fencing_stays_unfenced_until_its_next_lease(three):
    world = three()
    holder = world["node1"]
    holder.settings = Settings(FENCED)
    holder.watchdog.start()
    holder.kill_elect()
    world.run(5)
    assert (holder.starts, holder.files.fence, report(world, "node1").fence) == (
        1,
        None,
        "unfenced",
    )
    standby = world["node2"]
    world.run(2)
    assert "it needs fencing" in world.states()["node2"]
    standby.stop_elect()
    world.run(2)
    standby.settings = Settings(FENCED)
    standby.watchdog.start()
    standby.elect()
    world.run(2)
    for node in ("node2", "node1"):
        move_request(world, node)
        world.run(3)
        assert world.running() == [node]
    assert holder.files.fence == holder.until


def test_a_hold_lifts_the_fence_and_its_end_restores_it(three):
    world = three(FENCED)
    holder = world["node1"]
    hold(world, "node1")
    world.run(3)
    holder.kill_elect(restart=False)
    world.run(40)
    holder.elect()
    resume(world)
    world.run(5)
    assert (holder.starts, holder.watchdog.resets, holder.files.fence) == (1, 0, holder.until)

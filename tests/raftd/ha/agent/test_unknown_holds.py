"""An agent that cannot read the records of maintenance mode, in virtual time."""

from __future__ import annotations

import pytest

from raftd.workloads.status import QueueStatus
from tests.raftd.ha.agent.elections import make_world
from tests.raftd.ha.agent.steps import held_world, resume, starts, three

__all__ = ["held_world", "make_world", "three"]


def test_an_agent_that_cannot_read_its_hold_leaves_the_service_alone(world):
    holder = world["node1"]
    world.least = 1
    holder.kill_elect(restart=False)
    holder.cut()
    world.run(20)
    holder.files.unreadable = {"hold"}
    holder.elect()
    world.run(20)
    assert (world.running(), starts(world)) == (["node1"], 1)
    assert any("app.service.hold" in line for line in holder.said)

    lease = holder.files._held
    saved = []
    holder.files.save_hold = saved.append
    holder.heal()
    world.run(20)
    assert (world.states()["node1"], starts(world)) == (QueueStatus.HELD, 1)
    assert set(saved) == {lease}, "the file is restored, and the hold never ends in between"
    del holder.files.save_hold
    resume(world)
    world.run(20)
    assert (world.states()["node1"], starts(world)) == (QueueStatus.RUNS, 1)


def test_an_unreadable_hold_ends_if_the_cluster_has_no_record_of_it(world):
    holder = world["node1"]
    world.least = 0
    holder.kill_elect(restart=False)
    holder.files.unreadable = {"hold"}
    world.do(world.nodes.replace_cluster)
    holder.elect()
    world.run(60)
    assert holder.files._held is None
    assert QueueStatus.HELD not in world.states().values()
    assert len(world.running()) == 1


def test_a_standby_that_cannot_read_its_hold_stays_eligible(three):
    world = three()
    standby = world["node2"]
    standby.files.unreadable = {"hold"}
    standby.kill_elect()
    world.run(5)
    assert world.states()["node2"] == QueueStatus.WAITS
    assert (world.running(), starts(world)) == (["node1"], 1)


def test_a_holder_that_cannot_read_its_hold_keeps_its_service_and_its_deadline(three):
    world = three()
    holder = world["node1"]
    holder.files.unreadable = {"hold"}
    holder.kill_elect()
    world.run(20)
    assert (world.running(), starts(world)) == (["node1"], 1)
    assert any("app.service.hold" in line for line in holder.said)
    holder.cut()
    holder.kill_elect()
    world.run(20)
    assert world.running() in (["node2"], ["node3"])


def test_a_standby_that_cannot_read_a_remote_hold_starts_nothing_after_a_restore(world):
    standby = world["node2"]
    standby.files.unreadable = {"holder"}
    world["node3"].stop_elect()
    standby.kill_elect(restart=False)
    world["node1"].cut()
    world.do(world.nodes.replace_cluster)
    standby.elect()
    world.run(12)
    assert "cannot read app.service.holder" in world.states()["node2"]
    standby.files.unreadable = set()
    world.run(5)
    assert "node1 held it before the restore" in world.states()["node2"]
    assert starts(world) == 1


@pytest.mark.long
def test_a_standby_is_eligible_again_when_the_remote_hold_becomes_readable(world):
    standby = world["node2"]
    resume(world)
    standby.files.unreadable = {"holder"}
    standby.kill_elect()
    world.run(5)
    assert QueueStatus.of(world.states()["node2"]) is QueueStatus.CANNOT_START
    standby.files.unreadable = set()
    world.run(5)
    assert (world.states()["node2"], standby.files.holder) == (QueueStatus.WAITS, "")

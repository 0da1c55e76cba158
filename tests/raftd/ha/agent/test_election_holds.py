"""Maintenance mode in virtual time: a hold outlasts partitions, reboots and its agent."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from raftd.workloads.services import WAS_DRAINED, Hold
from raftd.workloads.status import QueueStatus
from tests.raftd.ha.agent.elections import make_world
from tests.raftd.ha.agent.steps import (
    held,
    held_world,
    hold,
    last_move,
    resume,
    three,
)

pytestmark = pytest.mark.long

__all__ = ["held_world", "make_world", "three"]


@pytest.mark.parametrize("fault", ["cut", "stop_elect", "kill_elect"])
def test_a_held_unit_is_neither_stopped_nor_moved_and_resumes_without_a_restart(world, fault):
    holder = world["node1"]
    getattr(holder, fault)()
    world.run(60)
    resume(world)
    world.run(20)
    assert bool(held(world).step) == (fault != "kill_elect"), "the host must confirm"
    holder.heal()
    holder.elect()
    world.run(10)
    assert (world.running(), holder.starts, held(world)) == (["node1"], 1, Hold())
    holder.cut()
    world.run(20)
    assert world.running() in (["node2"], ["node3"])


def test_a_hold_survives_a_reboot_and_the_unit_starts_when_it_ends(world):
    world["node1"].power_off()
    world.run(60)
    world["node1"].heal()
    world["node1"].elect()
    world.run(5)
    assert (world.running(), world.states()["node1"]) == ([], QueueStatus.HELD_STOPPED)
    assert world["node1"].files.permits()
    resume(world)
    world.run(3)
    assert world.running() == ["node1"]


def test_a_host_that_comes_back_after_a_forced_resume_starts_nothing(world):
    world["node1"].power_off()
    world.lease("revoke", held(world).lease)
    world.run(20)
    world["node1"].elect()
    world.run(20)
    assert not world["node1"].files.permits()
    world["node1"].heal()
    world.run(5)
    assert (world["node1"].files.hold(), world.states()["node1"]) == (None, QueueStatus.WAITS)


@pytest.mark.parametrize("is_held_again", [False, True])
def test_the_removal_of_an_abandoned_hold_is_retried(three, monkeypatch, is_held_again):
    world, lines = three(), []
    holder = world["node1"]
    hold(world, "node1")
    world.run(2)
    with monkeypatch.context() as patch:
        patch.setattr(holder.files, "save_hold", Mock(side_effect=OSError("read-only")))
        patch.setattr(holder.host, "log", lines.append)
        world.lease("revoke", held(world).lease)
        world.run(5)
        assert len([each for each in lines if "read-only" in each]) == 1
        if is_held_again:
            hold(world, *world.running())
            world.run(2)
    saves = Mock(wraps=holder.files.save_hold)
    monkeypatch.setattr(holder.files, "save_hold", saves)
    world.run(3)
    expected = held(world).lease if is_held_again else None
    assert {each.args for each in saves.call_args_list} == {(expected,)}
    assert holder.files.hold() == expected


def test_a_drain_that_takes_effect_after_the_hold_is_recorded_as_the_reason(world):
    world.drain("node1")
    world.run(3)
    resume(world)
    world.run(6)
    assert last_move(world) == (*world.running(), "node1", WAS_DRAINED)

"""The agent in virtual time, on a host whose file systems hang or whose kernel confirms no stop."""

from __future__ import annotations

import random
from unittest.mock import Mock

import pytest

from raftd.errors import Invalid, NoQuorum
from raftd.ha.agent.queue import Queue
from raftd.ha.base.margins import Margins
from raftd.ha.local.settings import Settings
from raftd.workloads.services import SAVED, TAKEN, Hold
from raftd.workloads.status import Status
from tests.raftd.ha.agent.elections import make_world
from tests.raftd.ha.agent.elections_host import ADDRESS, FILE_SYSTEMS, UNIT
from tests.raftd.ha.agent.steps import CHECK, held, hold, move_request, report, resume, seeds, three

pytestmark = pytest.mark.long

__all__ = ["make_world", "three"]


def test_hung_file_systems_are_reported_and_postpone_a_reload_but_no_move(three):
    world = three()
    holder, agent = world["node1"], world["node1"].agent
    for machine in world.machines.values():
        machine.hung.update(FILE_SYSTEMS)
        machine.files.reloads += 1
    holder.reload_elect()
    world.run(16)
    assert (world.running(), holder.starts, holder.agent) == (["node1"], 1, agent)
    assert "does not respond" in report(world, "node2").settings
    assert report(world, "node2").obstacles == ()
    assert len(holder.host.programs.worker._backlog) == 1
    move_request(world, "node2")
    world.run(3)
    assert world.running() == ["node2"]
    holder.hung.clear()
    world.run(3)
    assert holder.agent is not agent
    assert report(world, "node1").settings == ""


def test_an_agent_that_starts_with_its_cluster_waits_for_the_feature_level(make_world, monkeypatch):
    world, join, errors = make_world("node1"), Queue.join, [Invalid("too short"), NoQuorum("new")]

    def join_new_cluster(*arguments):
        if errors:
            raise errors.pop()
        return join(*arguments)

    monkeypatch.setattr(Queue, "join", join_new_cluster)
    world["node1"].settings = Settings(Margins(6))
    world["node1"].elect()
    world.run(3)
    assert world.running() == ["node1"]


def test_a_set_that_changes_while_the_disk_hangs_is_saved_afterwards(make_world):
    world = make_world("node1")
    (machine := world["node1"]).elect()
    world.run(2)
    machine.hung.add("etc")
    machine.needs_address, machine.files.reloads = True, 2
    world.run(6)
    assert (len(machine.agent.runner.members), len(machine.files.members())) == (2, 1)
    machine.hung.clear()
    world.run(2)
    assert len(machine.files.members()) == 2


@pytest.mark.parametrize("is_forced", [False, True])
def test_a_hold_begins_and_ends_on_disk_but_a_forced_stop_does_not_wait(three, is_forced):
    world = three()
    (holder := world["node1"]).hung.add("etc")
    hold(world, "node1")
    world.run(5)
    assert held(world).step == TAKEN
    holder.hung.clear()
    world.run(1)
    assert held(world).step == SAVED
    holder.hung.add("etc")
    if is_forced:
        world.most = 2
        world.lease("revoke", held(world).lease)
        world.lease("revoke", holder.agent.tenure.lease)
        world.run(2)
        assert (holder.starts, holder.is_started) != (1, True)
    else:
        resume(world)
        world.run(5)
        assert held(world).lease == holder.files.hold()
    holder.hung.clear()
    world.run(2)
    assert (held(world), holder.files.hold(), len(world.running())) == (Hold(), None, 1)


@pytest.mark.parametrize(("fault", "unit"), [("keeps_address", ADDRESS), ("hides_group", UNIT)])
def test_the_lock_is_kept_until_the_kernel_confirms_a_planned_stop(three, fault, unit):
    world = three()
    setattr(world["node1"], fault, True)
    move_request(world, "node2")
    world.run(8)
    assert (world.states()["node1"], world.running()) == (f"{Status.STUCK}{unit}", [])
    setattr(world["node1"], fault, False)
    world.run(7)
    assert world.running() == ["node2"]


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


@pytest.mark.parametrize("seed", seeds(2))
@pytest.mark.parametrize("recovers", [False, True])
def test_a_check_keeps_running_and_is_reported_while_systemd_stalls(three, recovers, seed):
    world, chance = three(check=CHECK), random.Random(seed)
    (holder := world["node1"]).hang(hangs=True)
    holder.files.reloads += chance.randrange(2)
    world.run(chance.uniform(0, 8))
    holder.check_status = chance.choice((1, None))
    world.run(12)
    assert "(check: " in report(world, "node1").failure
    if recovers:
        holder.check_status = 0
        world.run(6)
        assert report(world, "node1").failure == ""
    holder.hang(hangs=False)
    world.run(3)
    assert (holder.starts, world.running()) == (1, ["node1" if recovers else "node2"])

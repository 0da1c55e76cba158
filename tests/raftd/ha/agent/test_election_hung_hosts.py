"""The agent in virtual time, on a host whose file systems, systemd or processes hang."""

from __future__ import annotations

import random

import pytest

from raftd.workloads.fact_codes import Code
from raftd.workloads.services import SAVED, TAKEN, Hold
from raftd.workloads.status import QueueStatus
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
    assert "does not respond" in report(world, "node2").texts(Code.FILE_SYSTEM_HANGS)[0]
    assert report(world, "node2").obstacles == ()
    assert len(holder.host.programs.worker._backlog) == 1
    move_request(world, "node2")
    world.run(3)
    assert world.running() == ["node2"]
    holder.hung.clear()
    world.run(3)
    assert holder.agent is not agent
    assert report(world, "node1").facts == ()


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
def test_a_hung_disk_delays_a_hold_and_its_end_but_not_a_forced_stop(three, is_forced):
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
    assert (world.states()["node1"], world.running()) == (f"{QueueStatus.STUCK}{unit}", [])
    setattr(world["node1"], fault, False)
    world.run(7)
    assert world.running() == ["node2"]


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

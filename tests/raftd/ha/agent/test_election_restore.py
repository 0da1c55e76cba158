"""A restore or recovery while node1 has the set in maintenance mode, in virtual time."""

from __future__ import annotations

import copy
import random

import pytest

from raftd.errors import NoQuorum
from raftd.ha.local.files import Files
from raftd.workloads.keys import RESUMES
from raftd.workloads.status import QueueStatus
from tests.raftd.ha.agent.elections import UNIT, make_world
from tests.raftd.ha.agent.steps import findings, held, held_world, resume, seeds, starts, three

__all__ = ["held_world", "make_world", "three"]

pytestmark = pytest.mark.long


def restore_without_the_holder(world):
    world["node1"].cut()
    world.do(world.nodes.replace_cluster)
    world.run(12)


def records(world):
    return [each.files.holder.partition(" ")[0] for each in world.machines.values()]


def reboot(machine):
    machine.power_off()
    machine.heal()
    machine.elect()


def test_standbys_wait_until_the_holder_has_joined(world):
    assert records(world) == ["", "node1", "node1"]
    restore_without_the_holder(world)
    assert (world.running(), starts(world)) == (["node1"], 1)
    assert "node1 held it before the restore" in findings(world)["service-down"].cause
    world["node1"].stop_s = 3
    world["node1"].heal()
    world.run(15)
    assert [*world.states().values()] == [QueueStatus.RUNS, QueueStatus.WAITS, QueueStatus.WAITS]
    assert records(world) == ["", "", ""]


@pytest.mark.parametrize("seed", seeds(3))
def test_the_wait_outlasts_reboots_new_agents_and_further_restores(world, seed):
    chance, holder = random.Random(seed), world["node1"]

    def disturb(machine):
        chance.choice((machine.kill_elect, machine.reload_elect, lambda: reboot(machine)))()

    for _ in range(2):
        restore_without_the_holder(world)
        for each in ("node2", "node3"):
            disturb(world[each])
            world.run(chance.uniform(1, 20))
    assert starts(world) == 1
    holder.stop_s = chance.choice((0.1, 100))
    holder.heal()
    world.run(chance.uniform(0, 5))
    disturb(holder)
    world.run(45)
    assert [*world.states().values()] == [QueueStatus.RUNS, QueueStatus.WAITS, QueueStatus.WAITS]


def test_a_standby_that_cannot_read_the_cluster_id_does_not_start(world):
    def fail():
        raise NoQuorum("the node does not respond")

    # The other users of the queue keep working, because they would prevent the start too.
    remote_hold = world["node2"].agent.blockers.hold
    remote_hold._queue = copy.copy(remote_hold._queue)
    remote_hold._queue.identity = fail
    world["node3"].stop_elect()
    restore_without_the_holder(world)
    assert ([*world.states()], starts(world)) == (["node2"], 1)


def test_a_forced_resume_also_applies_to_a_standby_that_joins_later(world):
    world["node3"].stop_elect()
    restore_without_the_holder(world)
    world["node1"].power_off()
    world.put(f"{RESUMES}{UNIT}", "node1")
    world.run(3)
    world["node3"].elect()
    world.run(3)
    assert world.states() == {"node2": QueueStatus.RUNS, "node3": QueueStatus.WAITS}


@pytest.mark.parametrize("is_forced", [False, True])
def test_a_hold_that_has_ended_delays_nothing(world, is_forced):
    if is_forced:
        world["node1"].power_off()
        world.lease("revoke", held(world).lease)
    else:
        resume(world)
    world.run(3)
    assert records(world) == ["", "", ""]
    restore_without_the_holder(world)
    assert world.running() in (["node2"], ["node3"])


def test_a_failed_write_of_the_record_is_retried(world):
    world["node2"].files.is_full = True
    resume(world)
    world.run(4)
    assert records(world) == ["", "node1", ""]
    world["node2"].files.is_full = False
    world.run(2)
    assert records(world) == ["", "", ""]


def test_the_record_stays_until_the_unit_is_removed(tmp_path):
    (wants := tmp_path / "etc/systemd/system/raftd.target.wants").mkdir(parents=True)
    (tmp_path / "run/raftd-elect").mkdir(parents=True)
    (link := wants / "raftd-elect@app.service").touch()
    files = Files(UNIT, str(tmp_path))
    files.save_remote_hold("node1 00ff")
    assert (files.retire(), files.remote_hold()) == (True, "node1 00ff")
    link.unlink()
    assert (files.retire(), files.remote_hold()) == (False, "")

"""Processes outside the elected unit never run on two hosts. This runs in virtual time."""

from __future__ import annotations

import random

import pytest

from raftd.workloads import agents
from raftd.workloads.fact_codes import Code
from raftd.workloads.keys import report_of
from tests.raftd.ha.agent.elections import UNIT, make_world
from tests.raftd.ha.agent.elections_containers import containers
from tests.raftd.ha.agent.elections_faults import (
    assert_recovers,
    disturb,
    systemd_faults,
    usual_faults,
)
from tests.raftd.ha.agent.elections_nodes import NODES
from tests.raftd.ha.agent.steps import FAST, FENCED, SLOW, USUAL, seeds, three

__all__ = ["containers", "make_world", "three"]

pytestmark = pytest.mark.usefixtures("containers")


def _engine_faults(machine, chance):
    return [
        *[lambda: setattr(machine, "engine_hangs", chance.random() < 0.4)] * 3,
        lambda: setattr(machine, "has_restart_policy", chance.random() < 0.6),
        machine.kill_container,
    ]


def _partition(world, holder, chance):
    """Isolate the holder until its lease has expired, while its daemons hang or are killed."""
    ttl_s = holder.settings.margins.ttl_s
    holder.stop_s = chance.choice((0.1, 1000, 1000))
    holder.has_restart_policy = chance.random() < 0.5
    holder.engine_hangs = chance.random() < 0.5
    holder.hang(chance.random() < 0.4)
    holder.cut()
    if chance.random() < 0.5:
        world.at(world.now + chance.uniform(0, ttl_s / 2), holder.kill_elect)
    world.run(ttl_s + 8)
    holder.engine_hangs = False
    holder.hang(False)
    world.run(1)


def _repair(world):
    for machine in world.machines.values():
        machine.heal()
        machine.hang(False)
        machine.engine_hangs, machine.can_fork = False, True


@pytest.mark.parametrize("seed", seeds(3, in_ci=3))
def test_a_container_never_runs_on_two_hosts(three, seed):
    chance = random.Random(seed)
    margins = (USUAL, SLOW, FAST)[seed % 3]
    world, scale = three(margins), min(1, margins.ttl_s / 10)
    for _ in range(6):
        for holder in world.running():
            _partition(world, world[holder], chance)
        for _ in range(10):
            machine = world[chance.choice([*NODES, *world.running()])]
            faults = usual_faults(world, machine, chance) + systemd_faults(machine, chance)
            disturb(chance, faults + _engine_faults(machine, chance))
            world.run(chance.choice((0.02, 0.5, 3, 12, 40)) * chance.random() * scale)
        _repair(world)
        world.run(20 * scale)
    assert_recovers(world)
    assert sum(each.containers for each in world.machines.values()) > 1


@pytest.mark.long
@pytest.mark.parametrize("margins", [USUAL, FENCED], ids=["plain", "fenced"])
def test_a_frozen_engine_delays_neither_the_kill_nor_the_end_of_the_stop(three, margins):
    world = three(margins)
    holder = world["node1"]
    holder.engine_hangs = True
    holder.cut()
    world.run(margins.ttl_s + 8)
    assert [each.has_container for each in world.machines.values()] == [False, True, False]
    assert (holder.stop_command_runs, holder.watchdog.resets) == (False, 0)


@pytest.mark.long
def test_a_late_start_by_the_engine_fails_although_the_slice_is_still_active(three):
    world = three()
    holder = world["node1"]
    holder.has_restart_policy = True
    holder.hang(True)
    holder.cut()
    world.run(25)
    holder.systemd_hangs = False  # it serves the engine before it stops the slice
    world.run(1)
    assert (holder.containers, world.running()) == (1, ["node2"])


@pytest.mark.long
def test_a_container_in_the_slice_of_a_standby_is_killed(three):
    world = three()
    world.most, world["node2"].has_container = 2, True
    world.run(8)
    assert world.running() == ["node1"]


@pytest.mark.parametrize("seed", seeds(6))
def test_without_a_slice_the_client_is_killed_and_the_stop_command_is_not(make_world, seed):
    """The agent is killed at a random time, and its successor must know what to spare."""
    world, chance = make_world("node1"), random.Random(seed)
    holder = world["node1"]
    holder.has_slice, holder.stop_s = False, 20
    holder.elect()
    world.run(3)
    report = agents.decode(world.get(report_of(UNIT, world.queue()[0].lease)))
    assert "`docker run` and its set has no separate slice" in report.texts(Code.UNPROTECTED)[0]

    holder.cut()
    until = holder.until
    world.at(until + chance.uniform(-3, 5), holder.kill_elect)
    world.run(until + 6 - world.now)
    assert (holder.client_runs, holder.stop_command_runs) == (False, True)
    world.run(15)
    assert world.running() == []

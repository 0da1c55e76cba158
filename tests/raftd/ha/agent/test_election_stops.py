"""The agents' side of `raftctl units stop` and `start`, in virtual time."""

from __future__ import annotations

import random
from contextlib import suppress

import pytest

from raftd.errors import CallFailed
from raftd.workloads import stops
from raftd.workloads.keys import STOPS
from raftd.workloads.services import WAS_STOPPED
from raftd.workloads.status import QueueStatus
from raftd.workloads.stops import Stop
from tests.raftd.ha.agent.elections import UNIT, make_world
from tests.raftd.ha.agent.elections_faults import assert_recovers, disturb, usual_faults
from tests.raftd.ha.agent.elections_host import TARGET
from tests.raftd.ha.agent.elections_nodes import NODES
from tests.raftd.ha.agent.steps import (
    FENCED,
    USUAL,
    findings,
    last_move,
    move_request,
    seconds_until,
    seeds,
    starts,
    three,
)

__all__ = ["make_world", "three"]


def stop(world):
    world.put(STOPS + world.unit, stops.encode(Stop("alice@node3")))


def start(world):
    world.most = 1
    world.put(STOPS + world.unit, None)


def is_confirmed(world):
    return stops.decode(world.get(STOPS + world.unit) or "").confirmed


def stopped(world):
    stop(world)
    seconds_until(world, lambda: is_confirmed(world), 3)
    world.most = 0
    return world


def test_a_stopped_set_stays_stopped_without_an_alarm_and_starts_where_it_ran(three):
    world = three()
    move_request(world, "node3")
    world.run(3)
    stopped(world).run(3)
    assert last_move(world) == ("", "node3", WAS_STOPPED)
    assert sorted(world.states().values()) == ["waits", "waits", QueueStatus.STOPPED]
    assert not [code for code in findings(world) if "service" in code or "standby" in code]
    start(world)
    seconds_until(world, world.running, 2)
    assert (world.running(), starts(world)) == (["node3"], 3)


@pytest.mark.long
def test_the_request_outlasts_a_failover_and_a_power_cut_of_all_hosts(three):
    world = stopped(three())
    world[world.queue()[0].node].power_off()
    world.run(30)
    for machine in world.machines.values():
        machine.power_off()
    world.run(5)
    for machine in world.machines.values():
        machine.heal()
        machine.elect()
    world.run(60)
    start(world)
    world.run(3)
    assert (world.running(), starts(world)) == (["node1"], 2)


def test_a_slow_stop_is_confirmed_only_when_nothing_is_left(three):
    world = three()
    world["node1"].stop_s = 6
    stop(world)
    world.run(5)
    assert (world.running(), is_confirmed(world)) == (["node1"], False)
    world.run(3)
    assert (world.running(), is_confirmed(world)) == ([], True)


@pytest.mark.long
def test_a_host_that_cannot_start_the_set_confirms_the_stop_and_shows_its_fault(three):
    world = three()
    for machine in world.machines.values():
        machine.has_program = False
    world.run(10)
    stopped(world).run(10)
    assert all(state.startswith(QueueStatus.CANNOT_START) for state in world.states().values())
    assert "service-down" not in findings(world)


@pytest.mark.long
def test_a_host_that_misses_the_start_passes_the_lock_on(three):
    world = stopped(three())
    deaf = world.queue()[0].node
    world[deaf].block_calls()
    world.run(10)
    start(world)
    seconds_until(world, world.running, 40)
    assert world.running() != [deaf]


@pytest.mark.parametrize("seed", seeds(4, in_ci=1))
def test_nothing_runs_between_a_confirmed_stop_and_the_start_whatever_happens(three, seed):
    chance = random.Random(seed)
    world = three(FENCED if seed % 4 == 3 else USUAL, unit=TARGET if seed % 4 == 1 else UNIT)
    confirmations = 0
    for _ in range(8):
        with suppress(CallFailed):
            stop(world)
        for _ in range(10):
            with suppress(CallFailed):
                if world.most and is_confirmed(world):
                    world.most = 0
                    confirmations += 1
            world.run(chance.choice((0.05, 0.5, 3, 20)) * chance.random())
            machine = world[chance.choice(NODES)]
            disturb(chance, usual_faults(world, machine, chance, holds=False))
        for machine in world.machines.values():
            machine.heal()
        world.run(8)
        start(world)
        world.run(chance.choice((0, 0.5, 1, 5)))
    assert confirmations
    assert_recovers(world)

"""The agent under seeded random faults, with and without a fence. ELECTION_SEEDS=100 runs more."""

from __future__ import annotations

import random
from contextlib import suppress

import pytest

from raftd.errors import CallFailed
from raftd.ha.agent.states import TRANSITIONS, Event, State
from raftd.ha.base.background import IO_TIMEOUT_S
from raftd.ha.base.margins import Margins
from raftd.workloads import agents, preferences
from raftd.workloads.keys import DRAINED, PREFERENCES, report_of
from raftd.workloads.preferences import Preference
from raftd.workloads.services import Hold
from raftd.workloads.status import Status
from tests.raftd.ha.agent.elections import make_world
from tests.raftd.ha.agent.elections_host import FILE_SYSTEMS, TARGET
from tests.raftd.ha.agent.elections_nodes import NODES
from tests.raftd.ha.agent.steps import (
    FAST,
    SLOW,
    USUAL,
    held,
    hold,
    move_request,
    resume,
    seeds,
    three,
)
from tests.raftd.ha.agent.test_election_addresses import upgrade

__all__ = ["make_world", "three"]

FENCED = Margins(30, fences=True)


def reachable(state, *, without=()):
    seen, found = set(), {state}
    while found:
        rows = [TRANSITIONS.get(each, {}) for each in found]
        found = {row[event] for row in rows for event in row if event not in without} - seen
        seen |= found
    return seen


def test_every_state_can_be_reached_and_can_end():
    assert reachable(State.NEW) == set(State) - {State.NEW}
    assert all(State.ENDED in reachable(each) for each in TRANSITIONS)


def test_a_start_needs_the_locks_and_the_next_wait_needs_a_stop_or_a_hold():
    for needed in (Event.JOINED, Event.GRANTED, Event.CLEARED):
        assert State.STARTING not in reachable(State.NEW, without={needed})
    after_start = reachable(State.STARTING, without={Event.STOPPED, Event.HOLD_SAVED})
    assert after_start == {State.RUNNING, State.RESTARTING, State.STOPPING, State.REPLACED}


@pytest.mark.parametrize("seed", seeds(6, quick=1))
def test_two_hosts_never_run_the_unit_whatever_happens(three, seed):
    chance = random.Random(seed)
    margins = (USUAL, SLOW, FAST)[seed % 3]
    world, scale = three(margins), min(1, margins.ttl_s / 10)
    for _ in range(150 if seed else 30):
        world.run(chance.choice((0.02, 0.05, 0.5, 3, 12, 40)) * chance.random() * scale)
        machine = world[chance.choice(NODES)]
        _disturb(chance, _usual_faults(world, machine, chance) + _stalls(machine, chance))
    _recovers(world)


@pytest.mark.parametrize("seed", seeds(4))
def test_two_hosts_never_have_an_address_with_the_short_default(three, seed):
    """Odd seeds begin before the upgrade. The set gains and loses a service, and an agent freezes
    while it has only the address."""
    chance = random.Random(seed)
    world = three(unit=TARGET, level=4 - seed % 2)

    def change_set():
        if machine.process.frozen_until < world.now and not machine.is_started:
            machine.has_service ^= True
        elif machine.process.frozen_until < world.now and machine.files.permits():
            machine.has_service = True
        machine.files.reloads += 1
        world.run(1.5 + IO_TIMEOUT_S * len(machine.hung))

    def freeze():
        if not machine.has_service:
            machine.process.frozen_until = world.now + chance.choice((1, 3, 20))
            machine.watchdog_at = float("inf")

    def restart():
        world.nodes.restart(machine.name, chance.choice((0.5, 8)), is_planned=chance.random() < 0.7)

    for _ in range(120):
        world.run(chance.choice((0.02, 0.2, 1, 3, 14)) * chance.random())
        machine = world[chance.choice([*NODES, *world.running()])]
        faults = _usual_faults(world, machine, chance) + _stalls(machine, chance)
        _disturb(chance, faults + [change_set, freeze, restart, machine.reload_elect] * 2)
    world.run(20)
    _recovers(world)


@pytest.mark.parametrize("seed", seeds(4))
def test_planned_work_and_hanging_disks_never_interrupt_an_address(three, seed):
    """Odd seeds begin before the upgrade. Up to two nodes restart at a time."""
    chance = random.Random(seed)
    world = three(unit=TARGET, level=4 - seed % 2)
    world.least = 1
    if seed % 2:
        upgrade(world)
        world.least = 0
        move_request(world, "node2")
        world.run(3)
        world.least = 1
    starts = [machine.starts for machine in world.machines.values()]

    def restart():
        for name in chance.sample(NODES, chance.choice((1, 2))):
            world.nodes.restart(name, chance.uniform(0.3, 5))

    def reload():
        for machine in world.machines.values():
            machine.exec_s = chance.choice((0.3, 5))
            machine.reload_elect()

    def freeze_disks():
        world.nodes.freeze_disks(are_frozen=True)
        world.run(chance.uniform(0, 2))
        reload()
        world.run(chance.uniform(1, 20))
        world.nodes.freeze_disks(are_frozen=False)

    def hang_systemd():
        for machine in world.machines.values():
            machine.hang(not machine.systemd_hangs)

    def hang_files():
        for machine in world.machines.values():
            _hang_files(machine, chance)

    plans = [restart], [reload, restart], [freeze_disks], [hang_systemd], [hang_files, reload]
    for _ in range(12):
        for work in chance.choice(plans):
            work()
            world.run(chance.random())
        world.run(chance.uniform(12, 16))
    assert [machine.starts for machine in world.machines.values()] == starts


@pytest.mark.parametrize("seed", seeds(3))
def test_a_fence_keeps_its_promise_however_slow_the_agent_and_the_daemon_are(three, seed):
    """Processes that cannot be killed stay, and each step of the two may take up to 40 s."""
    chance = random.Random(seed)
    world = three(FENCED)
    for machine in world.machines.values():
        machine.disk_hangs = True
        machine.delay = lambda: chance.choices((0, 0.3, 4.5, 40), (1000, 40, 4, 0.3))[0]
    for _ in range(120):
        world.run(chance.choice((0.05, 0.5, 3, 12, 45)) * chance.random())
        machine = world[chance.choice([*NODES, *world.running() * 2])]
        faults = _usual_faults(world, machine, chance, holds=False) + _stalls(machine, chance)
        _disturb(chance, faults + _keeper_faults(machine, chance) + [machine.elect] * 4)
        for each in world.machines.values():
            each.has_leftovers = each.has_processes
            if chance.random() < 0.5:
                each.watchdog.start()
    assert any(each.watchdog.resets for each in world.machines.values())
    for machine in world.machines.values():
        machine.disk_hangs = machine.has_leftovers = machine.files.is_full = False
        machine.delay = lambda: 0
    world.run(45)
    _recovers(world)


@pytest.mark.parametrize("seed", seeds(3))
def test_a_host_that_stops_in_time_is_never_reset(three, seed):
    chance = random.Random(seed)
    world = three(FENCED)
    for _ in range(100):
        world.run(chance.choice((0.05, 0.5, 3, 12, 45)) * chance.random())
        machine = world[chance.choice(NODES)]
        faults = _usual_faults(world, machine, chance) + _keeper_faults(machine, chance)
        _disturb(chance, [*faults, machine.stop_elect, machine.elect, machine.elect])
        machine.watchdog.start()
    _recovers(world)
    assert [each.watchdog.resets for each in world.machines.values()] == [0, 0, 0]


def _recovers(world):
    """When the faults end, one host runs the unit, says so, and keeps it."""
    for machine in world.machines.values():
        machine.heal()
        machine.hung.clear()
        machine.can_fork = machine.has_program = True
        machine.files.is_full = False
        machine.stop_s = 0.1
        machine.hang(False)
        if machine.state == "deactivating":
            machine.end("success")
    world.run(10)
    for machine in world.machines.values():
        if machine.settings.margins.fences:
            machine.watchdog.start()
        machine.elect()
    world.drain()
    if held(world).step:
        resume(world)
    for _ in range(13):
        world.run(10)
        if [*world.states().values()].count(Status.RUNS) == 1 and len(world.queue()) == len(NODES):
            break
    world.run(5)
    assert ([*world.states().values()].count(Status.RUNS), held(world)) == (1, Hold())
    assert world.running() == [world.queue()[0].node]
    starts = sum(machine.starts for machine in world.machines.values())
    world.run(min(65, 2 * world["node1"].settings.margins.ttl_s))
    assert sum(machine.starts for machine in world.machines.values()) == starts
    phases = [
        agents.decode(world.get(report_of(world.unit, each.lease))).phase for each in world.queue()
    ]
    assert phases == [agents.RUNNING, agents.WAITING, agents.WAITING]


def _disturb(chance, faults):
    with suppress(CallFailed):  # the administrator has no quorum
        chance.choice(faults)()


def _usual_faults(world, machine, chance, *, holds=True):
    def toggle_hold():
        if held(world).step:
            resume(world)
        else:
            hold(world, next(iter(world.running()), machine.name))

    def reboot():
        machine.power_off()
        machine.elect()

    def prefer():
        nodes = tuple(chance.sample(NODES, chance.randrange(3)))
        world.put(f"{PREFERENCES}{world.unit}", preferences.encode(Preference(nodes)))

    drain = f"{DRAINED}{machine.name}"
    return [
        *[machine.cut, machine.kill_elect] * 2,
        *[toggle_hold] * 2 * holds,
        *[each.heal for each in world.machines.values()] * 2,
        machine.block_calls,
        reboot,
        machine.reload_elect,
        prefer,
        lambda: _hang_files(machine, chance),
        lambda: machine.end("signal"),
        lambda: move_request(world, machine.name),
        lambda: world.put(drain, "" if world.get(drain) is None else None),
        lambda: setattr(machine, "stop_s", chance.choice((0.1, 2, 30, 1000))),
        lambda: setattr(machine, "has_leftovers", machine.has_processes),
        lambda: setattr(machine, "has_program", chance.random() < 0.7),
    ]


def _hang_files(machine, chance):
    """Some file systems hang for a while, and the agent has a reason to use them."""
    machine.hung.update(chance.sample(FILE_SYSTEMS, chance.randint(1, 3)))
    machine.files.reloads += 1
    machine.world.at(machine.world.now + chance.choice((1, 5, 25)), machine.hung.clear)


def _stalls(machine, chance):
    """The agent cannot learn that the unit has stopped."""
    return [
        lambda: machine.hang(chance.random() < 0.3),
        lambda: setattr(machine, "can_fork", chance.random() < 0.7),
    ]


def _keeper_faults(machine, chance):
    def stop_keeper():
        machine.watchdog.must_exit = True

    return [
        machine.watchdog.kill,
        stop_keeper,
        lambda: setattr(machine.files, "is_full", chance.random() < 0.3),
    ]

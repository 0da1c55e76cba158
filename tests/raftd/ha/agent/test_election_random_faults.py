"""The agent under seeded random faults, with and without a fence. ELECTION_SEEDS=100 runs more."""

from __future__ import annotations

import random

import pytest

from raftd.ha.base.background import IO_TIMEOUT_S
from tests.raftd.ha.agent.elections import make_world
from tests.raftd.ha.agent.elections_faults import (
    assert_recovers,
    disturb,
    hang_file_systems,
    systemd_faults,
    usual_faults,
    watchdog_daemon_faults,
)
from tests.raftd.ha.agent.elections_host import TARGET
from tests.raftd.ha.agent.elections_nodes import NODES
from tests.raftd.ha.agent.steps import (
    FAST,
    FENCED,
    SLOW,
    USUAL,
    seeds,
    three,
)

__all__ = ["make_world", "three"]


@pytest.mark.parametrize("seed", seeds(6, quick=1, in_ci=4))
def test_two_hosts_never_run_the_unit_whatever_happens(three, seed):
    chance = random.Random(seed)
    margins = (USUAL, SLOW, FAST)[seed % 3]
    world, scale = three(margins), min(1, margins.ttl_s / 10)
    for _ in range(150 if seed else 30):
        world.run(chance.choice((0.02, 0.05, 0.5, 3, 12, 40)) * chance.random() * scale)
        machine = world[chance.choice(NODES)]
        disturb(chance, usual_faults(world, machine, chance) + systemd_faults(machine, chance))
    assert_recovers(world)


@pytest.mark.parametrize("seed", seeds(4))
def test_two_hosts_never_have_an_address_with_the_short_default(three, seed):
    """The set gains and loses a service, and an agent freezes while it has only the address."""
    chance = random.Random(seed)
    world = three(unit=TARGET)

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
        faults = usual_faults(world, machine, chance) + systemd_faults(machine, chance)
        disturb(chance, faults + [change_set, freeze, restart, machine.reload_elect] * 2)
    world.run(20)
    assert_recovers(world)


@pytest.mark.parametrize("seed", seeds(4))
def test_planned_work_and_hanging_disks_never_interrupt_an_address(three, seed):
    """Up to two nodes restart at a time."""
    chance = random.Random(seed)
    world = three(unit=TARGET)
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
            hang_file_systems(machine, chance)

    plans = [restart], [reload, restart], [freeze_disks], [hang_systemd], [hang_files, reload]
    for _ in range(12):
        for work in chance.choice(plans):
            work()
            world.run(chance.random())
        world.run(chance.uniform(12, 16))
    assert [machine.starts for machine in world.machines.values()] == starts


@pytest.mark.parametrize("seed", seeds(3))
def test_fencing_prevents_split_brain_however_slow_the_agent_and_the_daemon_are(three, seed):
    """Processes that cannot be killed stay, and each step of the two may take up to 40 s."""
    chance = random.Random(seed)
    world = three(FENCED)
    for machine in world.machines.values():
        machine.disk_hangs = True
        machine.delay = lambda: chance.choices((0, 0.3, 4.5, 40), (1000, 40, 4, 0.3))[0]
    for _ in range(120):
        world.run(chance.choice((0.05, 0.5, 3, 12, 45)) * chance.random())
        machine = world[chance.choice([*NODES, *world.running() * 2])]
        faults = usual_faults(world, machine, chance, holds=False) + systemd_faults(machine, chance)
        disturb(chance, faults + watchdog_daemon_faults(machine, chance) + [machine.elect] * 4)
        for each in world.machines.values():
            each.has_leftovers = each.has_processes
            if chance.random() < 0.5:
                each.watchdog.start()
    assert any(each.watchdog.resets for each in world.machines.values())
    for machine in world.machines.values():
        machine.disk_hangs = machine.has_leftovers = machine.files.is_full = False
        machine.delay = lambda: 0
    world.run(45)
    assert_recovers(world)


@pytest.mark.parametrize("seed", seeds(3))
def test_a_host_that_stops_in_time_is_never_reset(three, seed):
    chance = random.Random(seed)
    world = three(FENCED)
    for _ in range(100):
        world.run(chance.choice((0.05, 0.5, 3, 12, 45)) * chance.random())
        machine = world[chance.choice(NODES)]
        faults = usual_faults(world, machine, chance) + watchdog_daemon_faults(machine, chance)
        disturb(chance, [*faults, machine.stop_elect, machine.elect, machine.elect])
        machine.watchdog.start()
    assert_recovers(world)
    assert [each.watchdog.resets for each in world.machines.values()] == [0, 0, 0]

"""Hosts whose setups differ, under seeded random faults. ELECTION_SEEDS=100 runs more.

`DiskWorld` checks in each step that no two hosts use the shared disk, and that no host starts the
set without its current data. Each test ends by checking that the set runs again, without an
administrator, once all hosts are back.
"""

from __future__ import annotations

import random

import pytest

from raftd.ha.local.settings import Settings
from raftd.workloads.status import QueueStatus
from tests.raftd.ha.agent.elections import make_world
from tests.raftd.ha.agent.elections_disks import DIRECTORY, disk_world
from tests.raftd.ha.agent.elections_faults import (
    disturb,
    end_faults,
    systemd_faults,
    usual_faults,
)
from tests.raftd.ha.agent.elections_nodes import NODES
from tests.raftd.ha.agent.steps import FENCED, USUAL, seconds_until, seeds, starts

__all__ = ["disk_world", "make_world"]

KINDS = ("unfenced disk", "fenced disk", "local data")


def create_world(disk_world, kind, chance):
    """Return a world in which node1 has the complete setup, and the others may lack a part."""
    differences = [{}, {}, {"needs_address": False}]
    if kind == "local data":
        everywhere = {"has_mount": False, "local_data": [DIRECTORY]}
    else:
        everywhere = {"hides_uuid": chance.random() < 0.5, "disk_hangs": kind == "fenced disk"}
        differences += [{}, {"has_mount": False}, {"uuid": "uuid-of-a-local-disk"}]
    if kind == "fenced disk":
        differences.append({"settings": Settings(USUAL)})
    margins = FENCED if kind == "fenced disk" else USUAL
    node2, node3 = chance.choices(differences, k=2)
    world = disk_world(margins, everywhere, node2=node2, node3=node3)
    if kind == "local data":  # The record protects only what three inspections have shown.
        seconds_until(world, lambda: world.record().needs.local_data, 20)
    return world


def disk_faults(world, machine, chance):
    def use_disk(attribute):
        setattr(machine, attribute, machine.is_mounted)

    def leave_disk():
        for each in world.machines.values():
            each.is_busy = each.has_outside_mount = False

    def reboot_behind_a_firewall():
        machine.power_off()
        machine.boot()
        machine.block_calls()

    def restart_node():
        world.nodes.restart(machine.name, chance.choice((0.5, 8)), is_planned=chance.random() < 0.5)

    return [
        *[lambda: use_disk("is_busy"), lambda: use_disk("has_outside_mount")] * 2,
        lambda: use_disk("has_user"),
        *[leave_disk, machine.boot] * 2,
        machine.power_off,
        machine.stop_elect,
        reboot_behind_a_firewall,
        restart_node,
    ]


def assert_runs_again(world):
    for machine in world.machines.values():
        machine.is_busy = machine.has_outside_mount = False
        machine.disk_hangs = False
    end_faults(world)

    def is_settled():
        for machine in world.machines.values():
            machine.boot()  # A watchdog may still reset its host, and an agent may still exit.
        states = [*world.states().values()]
        return states.count(QueueStatus.RUNS) == 1 and len(states) == len(NODES)

    for _ in range(2):  # The first holder may yet yield to a host that has just returned.
        seconds_until(world, is_settled, 150)
        world.run(15)
    earlier_starts = starts(world)
    world.run(20)
    assert starts(world) == earlier_starts
    assert world.running() == [world.queue()[0].node] == [world.record().claim.node]


@pytest.mark.parametrize("seed", seeds(9, quick=1, in_ci=4))
def test_the_data_is_safe_and_the_set_returns_whatever_happens(disk_world, seed):
    chance = random.Random(seed)
    kind = KINDS[seed % len(KINDS)]
    world = create_world(disk_world, kind, chance)
    for _ in range(70 if seed else 25):
        world.run(chance.choice((0.02, 0.1, 0.5, 3, 12, 40)) * chance.random())
        machine = world[chance.choice([*NODES, *world.running(), *world.disk_users()])]
        # Maintenance mode suspends the fence, so the set would end up unfenced.
        faults = usual_faults(world, machine, chance, holds=kind != "fenced disk")
        faults += disk_faults(world, machine, chance) + systemd_faults(machine, chance)
        disturb(chance, faults)
        if machine.settings.margins.fences:
            machine.watchdog.start()
    assert_runs_again(world)

"""Random faults for the simulated hosts of elections.py, and the check that the hosts recover."""

from __future__ import annotations

from contextlib import suppress

from raftd.errors import CallFailed
from raftd.workloads import agents, preferences
from raftd.workloads.keys import DRAINED, PREFERENCES, report_of
from raftd.workloads.preferences import Preference
from raftd.workloads.services import Hold
from raftd.workloads.status import QueueStatus
from tests.raftd.ha.agent.elections_host import FILE_SYSTEMS
from tests.raftd.ha.agent.elections_nodes import NODES
from tests.raftd.ha.agent.steps import (
    held,
    hold,
    move_request,
    resume,
)


def end_faults(world):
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


def assert_recovers(world):
    """When the faults end, one host runs the unit, says so, and keeps it."""
    end_faults(world)
    for _ in range(13):
        world.run(10)
        if [*world.states().values()].count(QueueStatus.RUNS) == 1 and len(world.queue()) == len(
            NODES
        ):
            break
    world.run(5)
    assert ([*world.states().values()].count(QueueStatus.RUNS), held(world)) == (1, Hold())
    assert world.running() == [world.queue()[0].node]
    starts = sum(machine.starts for machine in world.machines.values())
    world.run(min(65, 2 * world["node1"].settings.margins.ttl_s))
    assert sum(machine.starts for machine in world.machines.values()) == starts
    phases = [
        agents.decode(world.get(report_of(world.unit, each.lease))).phase for each in world.queue()
    ]
    assert phases == [agents.RUNNING, agents.WAITING, agents.WAITING]


def disturb(chance, faults):
    with suppress(CallFailed):  # the administrator has no quorum
        chance.choice(faults)()


def usual_faults(world, machine, chance, *, holds=True):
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
        lambda: hang_file_systems(machine, chance),
        lambda: machine.end("signal"),
        lambda: move_request(world, machine.name),
        lambda: world.put(drain, "" if world.get(drain) is None else None),
        lambda: setattr(machine, "stop_s", chance.choice((0.1, 2, 30, 1000))),
        lambda: setattr(machine, "has_leftovers", machine.has_processes),
        lambda: setattr(machine, "has_program", chance.random() < 0.7),
    ]


def hang_file_systems(machine, chance):
    """Some file systems hang for a while, and the agent has a reason to use them."""
    machine.hung.update(chance.sample(FILE_SYSTEMS, chance.randint(1, 3)))
    machine.files.reloads += 1
    machine.world.at(machine.world.now + chance.choice((1, 5, 25)), machine.hung.clear)


def systemd_faults(machine, chance):
    """The agent cannot learn that the unit has stopped."""
    return [
        lambda: machine.hang(chance.random() < 0.3),
        lambda: setattr(machine, "can_fork", chance.random() < 0.7),
    ]


def watchdog_daemon_faults(machine, chance):
    def stop_daemon():
        machine.watchdog.must_exit = True

    return [
        machine.watchdog.kill,
        stop_daemon,
        lambda: setattr(machine.files, "is_full", chance.random() < 0.3),
    ]

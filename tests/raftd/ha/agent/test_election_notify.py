"""The notify command in virtual time."""

from __future__ import annotations

import random

import pytest

from tests.raftd.ha.agent.elections import UNIT, make_world
from tests.raftd.ha.agent.elections_nodes import NODES
from tests.raftd.ha.agent.steps import findings, move_request, seconds_until, seeds, three

__all__ = ["make_world", "three"]

pytestmark = pytest.mark.long


@pytest.fixture
def world(three):
    """node1 has started the set before it got the setting."""
    world = three()
    for machine in world.machines.values():
        machine.settings = machine.settings._replace(notify="hook", notify_timeout_s=10)
        machine.reload_elect()
    world.run(3)
    return world


def events(machine):
    return [each["RAFTD_EVENT"] for each in machine.notified]


@pytest.mark.parametrize("seed", seeds(2))
def test_each_start_and_each_stop_is_notified_once(world, seed):
    chance = random.Random(seed)
    for _ in range(12):
        machine = world[chance.choice([*NODES, *world.running()])]
        match chance.randrange(5):
            case 0:
                move_request(world, machine.name)
            case 1:
                machine.end("exit-code")
            case 2:
                machine.cut()
                world.run(12)
                assert events(machine)[-1:] != ["start"]
                machine.heal()
                seconds_until(world, world.running, 30)
            case _:
                chance.choice((machine.reload_elect, machine.kill_elect, machine.stop_elect))()
        world.run(4)
        machine.elect()
        world.run(2)
    for name, machine in world.machines.items():
        expected = ["start", "stop"] * machine.starts
        assert events(machine) == expected[name == "node1" : len(expected) - machine.is_started]
        assert {(e["RAFTD_UNIT"], e["RAFTD_NODE"]) for e in machine.notified} <= {(UNIT, name)}


def test_a_command_that_hangs_delays_only_the_exit_and_is_a_finding(world):
    first = world["node1"]
    first.notify_status = None
    first.stop_elect()
    seconds_until(world, lambda: world.running() == ["node2"], 0.5)
    assert seconds_until(world, lambda: first.process.has_ended, 11) > 9
    first.elect()
    world.run(3)
    assert "failed for stop (killed after 10 s)" in findings(world)["notify-failed"].cause
    first.reload_elect()
    world.run(3)
    assert ("notify-failed" in findings(world), events(first)) == (False, ["stop"])


@pytest.mark.parametrize(("replace", "count"), [("reload_elect", 1), ("kill_elect", 2)])
def test_only_a_crash_repeats_a_running_command(world, replace, count):
    second = world["node2"]
    second.notify_status, second.notify_s = 3, 5
    move_request(world, "node2")
    world.run(3)
    getattr(second, replace)()
    world.run(9)
    assert events(second) == ["start"] * count
    assert "failed for start (status 3)" in findings(world)["notify-failed"].cause

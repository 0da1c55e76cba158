"""The preflight command in virtual time. `Machine.ask` fails if a set starts beside it."""

from __future__ import annotations

import random
from itertools import pairwise

import pytest

from raftd.workloads import agents
from tests.raftd.ha.agent.elections import make_world
from tests.raftd.ha.agent.elections_nodes import NODES
from tests.raftd.ha.agent.steps import (
    findings,
    gap,
    move_request,
    prefer,
    report,
    seconds_until,
    seeds,
    three,
)

__all__ = ["make_world", "three"]

pytestmark = pytest.mark.long
COMMAND = "check --password=s3cret"
STANDBYS = ("node2", "node3")
HANGS = None


def set_command(world, command):
    for machine in world.machines.values():
        machine.settings = machine.settings._replace(preflight=command)
        machine.reload_elect()
    world.run(4)


def set_status(world, status, nodes=STANDBYS):
    """Let the command exit with this status, and reload the agents so that it runs now."""
    for node in nodes:
        world[node].preflight_status = status
        world[node].reload_elect()
    world.run(4)


def failing_nodes(world):
    finding = findings(world).get("preflight-failed")
    return {node for node in NODES if finding and node in finding.cause}


@pytest.fixture
def world(three):
    world = three()
    set_command(world, COMMAND)
    return world


def test_only_standbys_run_the_command_after_a_reload_and_then_every_30_seconds(world):
    world.run(95)
    assert world["node1"].preflight_times == []
    times = world["node2"].preflight_times
    assert [30 <= later - earlier <= 32 for earlier, later in pairwise(times)] == [True] * 3
    assert [report(world, node).preflight for node in NODES] == ["", *[agents.CHECK_PASSES] * 2]
    set_status(world, 0)
    assert len(times) == 5
    move_request(world, "node2")
    world.run(4)
    assert len(world["node1"].preflight_times) == 1


def test_a_failure_is_a_warning_until_the_command_passes(world):
    third = world["node3"]
    third.preflight_status, third.preflight_output = 1, "line 7 is invalid, s3cret"
    seconds_until(world, lambda: failing_nodes(world), 33)
    finding = findings(world)["preflight-failed"]
    assert "on node3: status 1" in finding.cause
    assert (finding.severity, finding.host, finding.blocks_reboot) == ("warning", "node3", False)
    assert "preflight command failed: status 1: line 7 is invalid, ***" in third.said
    published = report(world, "node3")
    assert (world.states()["node3"], published.obstacles) == ("waits", ())
    assert "s3cret" not in str(published)
    assert "line 7" not in str(published)
    third.preflight_status = 0
    seconds_until(world, lambda: not findings(world), 33)


def test_a_timeout_is_a_failure_that_outlasts_a_reload_but_not_the_command(world):
    set_status(world, HANGS)
    seconds_until(world, lambda: failing_nodes(world) == {*STANDBYS}, 20)
    assert "no answer in 20 s" in findings(world)["preflight-failed"].cause
    set_status(world, HANGS)
    assert failing_nodes(world) == {*STANDBYS}
    set_command(world, "")
    assert (findings(world), world["node2"].files.state("preflight")) == ({}, "")


@pytest.mark.parametrize("status", [1, HANGS])
def test_a_failing_command_does_not_delay_a_failover(world, status):
    set_status(world, status)
    world["node1"].end("exit-code")
    assert gap(world) < 1.5
    assert world.running() == ["node2"]


def test_a_set_does_not_fail_back_to_a_host_on_which_the_command_fails(world):
    set_status(world, 1, ["node3"])
    prefer(world, "node3", after_s=5)
    world.run(15)
    assert world.running() == ["node1"]
    set_status(world, 0, ["node3"])
    seconds_until(world, lambda: world.running() == ["node3"], 10)


@pytest.mark.parametrize("seed", seeds(3))
def test_the_finding_names_the_failing_standbys_and_the_set_always_runs(world, seed):
    chance = random.Random(seed)
    for _ in range(10):
        for machine in world.machines.values():
            machine.preflight_status = chance.choice((0, 0, 1, 127, HANGS))
        world.run(chance.uniform(0, 30))
        machine = world[chance.choice([*NODES, *world.running()])]
        match chance.randrange(4):
            case 0:
                move_request(world, machine.name)
            case 1:
                machine.stop_elect()
            case _:
                chance.choice((machine.reload_elect, machine.kill_elect))()
        world.run(2)
        assert gap(world) < 0.5
        machine.elect()
        world.run(55)
        (holder,) = world.running()
        failing = {node for node in NODES if world[node].preflight_status != 0} - {holder}
        assert failing_nodes(world) == failing

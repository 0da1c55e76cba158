"""Health checks in virtual time: new agent processes, checks that are not required, flapping."""

from __future__ import annotations

import random

import pytest

from raftd.ha.agent.eligibility import Eligibility
from raftd.workloads import agents
from raftd.workloads.status import QueueStatus
from tests.raftd.ha.agent.elections import make_world
from tests.raftd.ha.agent.elections_nodes import NODES
from tests.raftd.ha.agent.steps import (
    CHECK,
    findings,
    move_request,
    report,
    seconds_until,
    seeds,
    starts,
    three,
)

__all__ = ["make_world", "three"]

pytestmark = pytest.mark.long

EVERYWHERE = CHECK._replace(standby=True, interval_s=1, failures=2)
OPTIONAL = EVERYWHERE._replace(required=False)


def replace_agent_repeatedly(machine, chance, seconds, *, forgets=False):
    def replace():
        if forgets:
            machine.files.states.clear()
        chance.choice((machine.kill_elect, machine.reload_elect))()

    for each in range(0, seconds, 3):
        machine.world.at(machine.world.now + each + chance.random(), replace)


@pytest.mark.parametrize("seed", seeds(2))
def test_new_agent_processes_neither_delay_nor_hasten_a_failover(three, seed):
    world = three(check=CHECK._replace(standby=bool(seed % 2), failures=5))
    world["node1"].check_status = 1
    replace_agent_repeatedly(world["node1"], random.Random(seed), 12)
    assert seconds_until(world, lambda: not world["node1"].is_started, 12) >= 8


@pytest.mark.parametrize("seed", seeds(4, in_ci=4))
def test_the_grace_period_counts_from_the_start_of_the_unit(three, seed):
    """Odd seeds have no saved state, as after an upgrade."""
    world, chance = three(check=CHECK._replace(grace_s=15)), random.Random(seed)
    slow = world["node2"]
    slow.check_status, slow.start_s = 1, (0.1, 25)[seed // 2 % 2]
    move_request(world, "node2")
    seconds_until(world, lambda: slow.is_started, 3)
    replace_agent_repeatedly(slow, chance, int(slow.start_s) + 13, forgets=seed % 2)
    assert seconds_until(world, lambda: not slow.is_started, slow.start_s + 21) > slow.start_s + 18


def test_a_restart_in_the_absence_of_the_agent_gets_the_grace_period(three):
    world = three(check=CHECK._replace(grace_s=10))
    holder = world["node1"]
    holder.kill_elect()
    holder.restarts, holder.check_status = True, 1
    holder.exit("success")
    assert seconds_until(world, lambda: not holder.is_started, 17) > 13


def test_a_failing_standby_is_not_eligible_after_a_reload_and_reports_why(three):
    world = three(check=EVERYWHERE._replace(successes=5))
    world["node2"].check_status = 7
    world.run(4)
    found = findings(world)["standby-broken"]
    assert "on node2: its check fails (status 7)" in found.cause
    assert "-u raftd-elect@app" in found.command
    assert 2000 <= report(world, "node2").last_pass_ms <= 3000
    world["node2"].check_status = 0
    world["node2"].reload_elect()
    assert seconds_until(world, lambda: world.states()["node2"] == QueueStatus.WAITS, 7) >= 4


# ---- required = false


@pytest.mark.parametrize("seed", seeds(2))
def test_an_optional_check_chooses_a_host_but_never_leaves_the_set_down(three, seed):
    world, chance = three(check=OPTIONAL), random.Random(seed)
    for _ in range(5):
        passing = chance.sample(NODES, chance.choice((0, 0, 1)))
        for name, machine in world.machines.items():
            machine.check_status = 0 if name in passing else chance.choice((1, None))
        world.run(chance.uniform(0, 6))
        machine = world[chance.choice(world.running() or NODES)]
        machine.stop_elect()
        world.run(2)
        machine.elect()
        seconds_until(world, world.running, 4)
        seconds_until(world, lambda hosts=passing or NODES: {*world.running()} & {*hosts}, 36)
        world.run(12)
        before = starts(world)
        world.run(4)
        assert starts(world) == before
        assert ("service-ailing" in findings(world)) == (not passing)


@pytest.mark.parametrize("is_required", [False, True])
def test_a_host_without_a_result_is_not_eligible(three, is_required):
    world = three(check=EVERYWHERE._replace(required=is_required, timeout_s=8))
    for machine in world.machines.values():
        machine.stop_elect()
    world.run(2)
    world["node1"].check_status = None
    world["node1"].elect()
    world.run(7)
    assert (world.running(), report(world, "node1").check) == ([], agents.CHECK_PENDING)
    world.run(3)
    assert world.running() == ([] if is_required else ["node1"])


@pytest.mark.parametrize("rest_s", [0, 60])
def test_a_failing_check_is_better_than_a_host_that_cannot_start(three, rest_s):
    world = three(check=OPTIONAL)
    world["node2"].set_link(False)
    world["node2"].agent.eligibility = Eligibility("has ended", retry_at=world.now + rest_s)
    world["node3"].check_status = 1
    world.run(6)
    world["node1"].stop_elect()
    world.run(6)
    assert world.states()["node3"] == QueueStatus.AILING


def test_a_service_with_an_optional_check_stops_only_for_a_standby(three):
    world = three(check=CHECK._replace(required=False))
    world["node2"].stop_elect()
    world["node3"].stop_elect()
    world["node1"].check_status = 1
    world.run(12)
    assert (world.states(), starts(world)) == ({"node1": QueueStatus.AILING}, 1)
    world["node2"].elect()
    seconds_until(world, lambda: world.running() == ["node2"], 3)


# ---- flapping


def flap(world, then=bool):
    """Let the check fail on the holder until the set has left, and return how long that takes."""
    holder = world[world.running()[0]]
    holder.check_status = 1
    then()
    seconds = seconds_until(world, lambda: not holder.is_started, 31)
    holder.check_status = 0
    world.run(2)
    return seconds


def test_a_flapping_set_is_reported_and_only_its_check_has_to_wait(three):
    world = three(check=EVERYWHERE)
    for _ in range(3):
        assert "service-flapping" not in findings(world)
        assert flap(world) < 3
    assert "3 times in 5 min" in findings(world)["service-flapping"].cause
    assert flap(world, world["node1"].reload_elect) > 25
    for work in (lambda: move_request(world, "node3"), lambda: world.drain("node3")):
        assert flap(world, lambda work=work: world.run(5) or work()) < 2
    world[world.running()[0]].stop_elect()
    world.run(1)
    assert world.running() == ["node2"]
    assert "4 times" in findings(world)["service-flapping"].cause
    world.run(260)
    assert "service-flapping" not in findings(world)


def test_an_exclusive_check_never_waits(three):
    world = three(check=EVERYWHERE._replace(exclusive=True))
    assert max(flap(world) for _ in range(5)) < 3

"""A health check never causes a lasting outage: slow starts and shared causes, in virtual time."""

from __future__ import annotations

import random
from types import SimpleNamespace

import pytest

from raftd.ha.agent.check_history import CheckHistory
from raftd.ha.local import settings
from raftd.ha.local.files import Files
from raftd.workloads.status import QueueStatus
from tests.raftd.ha.agent.elections import UNIT, make_world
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

BRIEF = CHECK._replace(grace_s=2, interval_s=1)
HEALTHY = [QueueStatus.RUNS, QueueStatus.WAITS, QueueStatus.WAITS]


def set_check_status(world, status, nodes=NODES):
    for each in nodes:
        world[each].check_status = status


def broken(world):
    return [each for each in NODES if world[each].agent.eligibility.is_broken]


def is_served(world):
    agents = filter(None, (world[each].agent for each in world.running()))
    return any(each.service_check.state.successes >= 3 for each in agents)


@pytest.mark.parametrize(
    ("setting", "expected"),
    [
        ({}, [60, 120, 240, 480, 900, 900]),
        ({"grace": "30s"}, [30] * 6),
        ({"grace": 0}, [0] * 6),
        ({"grace": "1h"}, [3600] * 6),
    ],
)
def test_only_the_default_grace_doubles(tmp_path, setting, expected):
    (tmp_path / "run/raftd-elect").mkdir(parents=True)
    chosen = settings.from_table({"check": {"tcp": 80, **setting}})
    for seconds in expected:
        history = CheckHistory(chosen, SimpleNamespace(unit=UNIT), Files(UNIT, str(tmp_path)))
        assert f"this host gets {seconds} s" in history.record_missed_grace()
        assert history.grace_s == seconds


@pytest.mark.long
@pytest.mark.parametrize("seed", seeds(4, in_ci=4))
def test_a_health_check_never_causes_a_lasting_outage(three, seed):
    """A backend fails, starts are slow, and agents are replaced. No administrator intervenes."""
    world, chance = three(check=CHECK._replace(required=seed % 4 < 3)), random.Random(seed)
    world.run(chance.choice((1, 70)))
    set_check_status(world, chance.choice((1, None)))
    for machine in world.machines.values():
        machine.warm_up_s = chance.uniform(45, 110) * (seed % 2)
        for replace in (machine.reload_elect, machine.kill_elect):
            world.at(world.now + chance.uniform(0, 300), replace)
    world.run(chance.uniform(100, 240))
    set_check_status(world, 0)
    seconds_until(world, lambda: is_served(world), 500 if seed % 2 else 70)
    before = starts(world)
    world.run(10)
    assert ([*world.states().values()], starts(world)) == (HEALTHY, before)
    assert {each.agent.history.grace_s for each in world.machines.values()} == {30}


@pytest.mark.long
def test_a_slow_restart_completes_on_a_single_host_and_the_setting_is_named(three):
    world = three(check=CHECK)
    for each in NODES[1:]:
        world[each].stop_elect()
    holder = world["node1"]
    holder.restarts, holder.warm_up_s = True, 50
    holder.exit("success")
    world.run(75)
    assert any("grace of 30 s" in line and "--check-grace" in line for line in holder.said)
    assert any("--check-grace" in each.cause for each in findings(world).values())
    assert report(world, "node1").values["grace"] == "30s"
    holder.kill_elect()
    seconds_until(world, lambda: is_served(world), 25)
    assert holder.starts == 3


@pytest.mark.long
@pytest.mark.parametrize("is_exclusive", [False, True])
def test_a_shared_failure_is_forgotten_unless_the_check_is_exclusive(three, is_exclusive):
    world = three(check=BRIEF._replace(exclusive=is_exclusive))
    set_check_status(world, 1)
    seconds_until(world, lambda: len(broken(world)) == 3, 40)
    set_check_status(world, 0)
    world.run(10)
    assert len(broken(world)) == 2 * is_exclusive


@pytest.mark.long
def test_a_check_that_passes_briefly_after_each_start_leaves_no_host_broken(three):
    world = three(check=BRIEF)
    for _ in range(8):
        holder = world[world.running()[0]]
        holder.check_status = 1
        seconds_until(world, lambda holder=holder: not holder.is_started, 6)
        holder.check_status = 0
        seconds_until(world, lambda: is_served(world), 20)
    assert broken(world) == []


@pytest.mark.long
def test_a_host_that_alone_fails_stays_broken_even_after_a_shared_failure(three):
    world = three(check=BRIEF)
    set_check_status(world, 1)
    world.run(30)
    set_check_status(world, 0)
    world.run(10)
    faulty = world[world.queue()[1].node]
    faulty.check_status = 1
    move_request(world, faulty.name)
    world.run(15)
    faulty.settings = faulty.settings._replace(check=CHECK)
    faulty.reload_elect()
    world.run(5)
    assert broken(world) == [faulty.name]
    assert "--check-grace" in findings(world)["standby-broken"].cause


@pytest.mark.long
@pytest.mark.parametrize("check", [None, BRIEF._replace(target="other"), BRIEF])
def test_a_pass_on_another_host_clears_no_mark_but_a_changed_check_does(three, check):
    world = three(check=BRIEF)
    set_check_status(world, 1, NODES[1:])
    world.drain("node1")
    world.run(20)
    world.drain()
    assert (world.running(), broken(world)) == (["node1"], ["node2", "node3"])
    for machine in world.machines.values():
        machine.settings = machine.settings._replace(check=check)
        machine.reload_elect()
        world.run(3)
    assert len(broken(world)) == 2 * (check == BRIEF)

"""The agent recovers without help: lost links, broken standbys and crash loops, in virtual time."""

from __future__ import annotations

import math
import random
from itertools import pairwise

import pytest

from raftd.ha.agent.eligibility import MAX_OFFER_DELAY_S
from raftd.ha.local import crashes
from raftd.ha.local.settings import CrashLimit
from raftd.workloads import services
from raftd.workloads.keys import DRAINED, place_of
from raftd.workloads.services import Candidate
from raftd.workloads.status import QueueStatus
from tests.raftd.ha.agent.elections import UNIT, make_world
from tests.raftd.ha.agent.elections_nodes import NODES
from tests.raftd.ha.agent.steps import (
    CHECK,
    findings,
    hold,
    last_move,
    move_request,
    prefer,
    seeds,
    status,
    three,
)

__all__ = ["make_world", "three"]
pytestmark = pytest.mark.long

EVERYWHERE = CHECK._replace(standby=True)
NOTICE_S = 25
"""Every fault is reported within this time: a lease expires, or a check fails three times."""
HEALING_S = MAX_OFFER_DELAY_S + 30
"""Failover works again within this time after the last fault has been removed."""


def within(world, seconds, is_done):
    end = world.now + seconds
    while not is_done() and world.now < end:
        world.run(2)
    return is_done()


def break_host(world, node):
    """A start fails on the standby once. node1 runs the unit afterwards, and the host works."""
    prefer(world, "node1")
    world[node].lives_s = 0.05
    move_request(world, node)
    world.run(5)
    world[node].lives_s = math.inf
    assert (world.running(), status(world, node)) == (["node1"], QueueStatus.BROKEN)


def crash(world, node, times, result="signal", pause_s=3):
    for _ in range(times):
        world[node].restarts = True
        world[node].exit(result)
        world.run(pause_s)


# ---- the two properties


def _fault(world, chance):
    """Inject a fault on one, two or all hosts, and return the function that removes it."""
    machines = chance.sample([*world.machines.values()], chance.randint(1, 3))
    inject, remove = chance.choice(
        [
            *[(lambda m: m.set_link(False), lambda m: m.set_link(True))] * 3,
            (lambda m: m.cut(), lambda m: m.heal()),
            (lambda m: setattr(m, "check_status", 1), lambda m: setattr(m, "check_status", 0)),
            (lambda m: setattr(m, "has_program", False), lambda m: setattr(m, "has_program", True)),
            (lambda m: m.reload_elect(), bool),
            (lambda m: m.kill_elect(), bool),
        ]
    )
    for each in machines:
        inject(each)
    return lambda: [remove(each) for each in machines]


def _crash_loop(world, chance):
    """Only a start reveals this fault."""
    machines = chance.sample([*world.machines.values()], chance.randint(1, 3))
    for each in machines:
        each.restarts, each.lives_s = chance.random() < 0.5, chance.choice((0.05, 4))
        each.exit("signal")
    return lambda: [setattr(each, "lives_s", math.inf) for each in machines]


@pytest.mark.parametrize("seed", seeds(3))
def test_failover_works_again_after_the_faults_are_removed(three, seed):
    chance, world = random.Random(seed), three(check=EVERYWHERE)
    for _ in range(3):
        removers = [chance.choice((_fault, _fault, _crash_loop))(world, chance) for _ in range(2)]
        for remove in removers:
            world.run(chance.choice((3, 20, 45)))
            remove()
        assert within(world, 90, lambda: QueueStatus.RUNS in world.states().values())
        world.run(10)
        (holder,) = world.running()
        world[holder].check_status = 1

        def has_moved(holder=holder):
            return QueueStatus.RUNS in {
                text for node, text in world.states().items() if node != holder
            }

        assert within(world, HEALING_S, has_moved), world.states()
        world[holder].check_status = 0


@pytest.mark.parametrize("seed", seeds(3))
def test_if_the_status_is_ok_the_next_host_takes_over(three, seed):
    chance, world, tried = random.Random(seed), three(check=EVERYWHERE), 0
    for _ in range(3):
        preferred = chance.sample(NODES, chance.randrange(3))
        prefer(world, *preferred)
        remove = _fault(world, chance)
        world.run(NOTICE_S)
        tried += _kill_holder_if_ok(world, preferred)
        remove()
        world.run(NOTICE_S)
        tried += _kill_holder_if_ok(world, preferred)
    assert tried


def _kill_holder_if_ok(world, preferred):
    if findings(world):
        return False
    queue = [Candidate(each.node, each.lease, each.process.decode(), 0) for each in world.queue()]
    successor = services.choose(queue[1:], None, (), preferred).node
    holder = world[queue[0].node]
    holder.power_off()
    world.run(NOTICE_S)
    assert (world.running(), status(world, successor)) == ([successor], QueueStatus.RUNS)
    holder.heal()
    holder.elect()
    world.run(5)
    return True


# ---- standbys


def test_a_standby_without_a_link_cannot_start_only_while_that_lasts(three):
    world = three()
    world["node2"].set_link(False)
    world.run(3)
    assert world.states()["node2"] == f"{QueueStatus.CANNOT_START}eth1 is down"
    assert "eth1 is down" in findings(world)["standby-broken"].cause
    world["node2"].set_link(True)
    world.run(3)
    assert not findings(world)


def test_an_outage_of_the_switch_breaks_no_host_and_repairs_none(three):
    world = three()
    break_host(world, "node3")
    for node in NODES:
        world[node].set_link(False)
    world.run(20)
    for node in NODES:
        world[node].set_link(True)
    world.run(6)
    assert {status(world, "node1"), status(world, "node2")} == {QueueStatus.RUNS, QueueStatus.WAITS}
    assert status(world, "node3") is QueueStatus.BROKEN


def test_a_link_that_returns_just_after_a_failed_start_leaves_no_host_broken(three):
    world = three()
    world["node3"].stop_elect()
    world["node2"].set_link(False)
    world.run(3)
    world["node1"].stop_elect()
    while not world["node2"].starts:
        world.run(0.01)
    world.run(0.101)
    world["node2"].set_link(True)
    world.run(0.5)
    assert not world["node2"].agent.eligibility.is_broken


def test_a_broken_host_is_tried_with_exponential_backoff_while_the_holder_crashes(three):
    world = three()
    world["node3"].stop_elect()
    break_host(world, "node2")
    world["node2"].lives_s = 0.05
    world["node1"].restarts, world["node1"].lives_s = True, 1
    world["node1"].exit("signal")
    tries, starts = [], world["node2"].starts
    for second in range(200):
        world.run(1)
        if world["node2"].starts > starts:
            tries, starts = [*tries, second], world["node2"].starts
    gaps = [later - earlier for earlier, later in pairwise(tries)]
    assert len(gaps) >= 3
    assert all(gap >= 20 * 2**number - 1 for number, gap in enumerate(gaps)), tries


def test_failback_never_moves_a_healthy_service_to_a_broken_host_even_after_a_reload(three):
    world = three(check=EVERYWHERE)
    break_host(world, "node2")
    prefer(world, "node2", "node1", after_s=1)
    world["node2"].reload_elect()
    world.run(30)
    assert (world.running(), status(world, "node2")) == (["node1"], QueueStatus.BROKEN)
    lease = next(each.lease for each in world.queue() if each.node == "node2")
    world.put(place_of(UNIT, lease), QueueStatus.WAITS, lease)  # raftctl units reset-failed
    world.run(8)
    assert world.running() == ["node2"]


def test_a_failing_check_with_nowhere_to_move_is_critical(three):
    world = three(check=EVERYWHERE)
    for node in reversed(NODES):
        world[node].check_status = 1
        world.run(8)
    first = next(iter(findings(world).values()))
    assert (first.code, first.severity) == ("service-ailing", "critical")


def test_a_missing_agent_is_looked_for_only_on_a_host_that_had_one(make_world):
    world = make_world("node1", "node3")
    world["node1"].elect()
    world.run(3)
    assert findings(world)["service-no-standby"].host is None
    world["node3"].elect()
    world.run(3)
    world["node3"].stop_elect()
    world.run(3)
    assert findings(world)["service-no-standby"].host == "node3"


# ---- crash loops


def test_a_service_in_a_crash_loop_moves(three):
    world = three()
    crash(world, "node1", 2)
    assert world.running() == ["node1"]
    crash(world, "node1", 1, pause_s=5)
    assert last_move(world) == ("node2", "node1", "has failed (3 or more crashes in 5 min)")
    assert status(world, "node1") is QueueStatus.BROKEN


def test_clean_exits_and_restarts_by_an_administrator_are_no_crashes(three):
    world = three()
    crash(world, "node1", 4, "success")
    for _ in range(4):  # the service exits with an error when it is asked to stop
        world["node1"].log(crashes.FAILED)
        world["node1"].starts += 1
        world.run(3)
    world.run(6)
    assert (world.running(), findings(world)) == (["node1"], {})


@pytest.mark.parametrize("limit", [CrashLimit(0), CrashLimit(3, 5)])
def test_crashes_below_the_limit_move_nothing(three, limit):
    world = three()
    world["node1"].settings = world["node1"].settings._replace(crashes=limit)
    world["node1"].reload_elect()
    world.run(2)
    crash(world, "node1", 5, pause_s=4)
    assert world.running() == ["node1"]


@pytest.mark.parametrize("why", ["held", "no standby"])
def test_a_crash_loop_stays_in_maintenance_mode_and_without_an_eligible_standby(three, why):
    world = three()
    if why == "held":
        hold(world, "node1")
    else:
        world.put(f"{DRAINED}node2", "")
        world["node3"].set_link(False)
    world.run(3)
    crash(world, "node1", 5)
    assert (world.running(), world["node1"].starts) == (["node1"], 6)
    assert ("service-ailing" in findings(world)) == (why != "held")


# ---- reloads


def test_a_reload_neither_interrupts_the_service_nor_changes_the_queue(three):
    world = three(check=EVERYWHERE)
    before = [each.lease for each in world.queue()]
    agents = [world[node].agent for node in NODES]
    for node in NODES:
        world[node].reload_elect()
    world.run(20)
    assert not any(world[node].agent in agents for node in NODES)
    assert ([each.lease for each in world.queue()], world["node1"].starts) == (before, 1)


def test_with_only_broken_standbys_the_service_stays_until_an_administrator_moves_it(three):
    world = three()
    world["node2"].lives_s = world["node3"].lives_s = 0.05
    world.drain("node1")
    world.run(400)
    assert (world.running(), world["node1"].starts) == (["node1"], 2)
    world["node3"].lives_s = float("inf")
    move_request(world, "node3")
    world.run(5)
    assert world.states()["node3"] == QueueStatus.RUNS


@pytest.mark.parametrize("seed", seeds(4))
def test_a_reset_lasts_while_broken_hosts_take_turns(three, seed):
    world = three()
    world["node2"].lives_s = 0.05
    world["node3"].lives_s = 0.05
    world["node1"].stop_elect()
    world.run(random.Random(seed).uniform(10, 36))
    world["node2"].lives_s = math.inf
    world["node3"].lives_s = math.inf
    failed = [claim for claim in world.queue() if status(world, claim.node).has_failed]
    assert failed
    for claim in failed:  # raftctl units reset-failed
        world.put(place_of(UNIT, claim.lease), QueueStatus.WAITS, claim.lease)
    world.run(4)
    assert world.running()
    assert all(status(world, claim.node).works for claim in failed)


@pytest.mark.parametrize("delay_s", [0, 0.2, 0.5, 0.8, 1.1])
def test_a_reset_survives_a_reload_at_any_moment(three, delay_s):
    world = three()
    world["node2"].lives_s = 0.05
    move_request(world, "node2")
    world.run(10)
    assert status(world, "node2") is QueueStatus.BROKEN
    lease = next(claim.lease for claim in world.queue() if claim.node == "node2")
    world["node2"].reload_elect()
    world.run(delay_s)
    world.put(place_of(UNIT, lease), QueueStatus.WAITS, lease)  # raftctl units reset-failed
    world.run(4)
    assert status(world, "node2") is QueueStatus.WAITS

"""A holder whose node renews leases but cannot write gives up exactly the sets that should move."""

from __future__ import annotations

import random
from functools import partial

import pytest
import trio

from raftd.workloads import services
from raftd.workloads.keys import SERVICES
from raftd.workloads.status import QueueStatus
from tests.raftd.ha.agent.elections import make_world
from tests.raftd.ha.agent.elections_host import TARGET
from tests.raftd.ha.agent.steps import (
    CHECK,
    FENCED,
    held,
    hold,
    move_request,
    resume,
    seconds_until,
    seeds,
    starts,
    three,
)

__all__ = ["make_world", "three"]

pytestmark = pytest.mark.long

STANDBYS = ("node2", "node3")
SETS = {
    "address": {"unit": TARGET, "check": CHECK},
    "optional-check": {"check": CHECK._replace(required=False)},
    "crash-loop": {},
    "required-check": {"check": CHECK},
    "fenced": {"margins": FENCED, "check": CHECK},
    "exit": {},
}


def freeze_own_disk(world):
    world.nodes.cluster["node1"].stalled = trio.Event()


def block_calls_to_leader(world):
    leader = world.nodes.cluster["node3"].node
    world.do(partial(leader.transfer_leadership, "node1", timeout=5))
    world["node1"].block_calls()


FAULTS = {
    "firewall": lambda world: world["node1"].block_calls(),
    "firewall-for-the-leader": lambda world: world["node1"].block_calls(["node3"]),
    "firewall-on-the-leader": block_calls_to_leader,
    "own-disk": freeze_own_disk,
}


def isolated(three, kind, seed=0, fault="firewall"):
    world = three(**SETS[kind])
    chance = random.Random(f"{kind} {fault} {seed}")
    world.run(chance.uniform(3, 6))
    FAULTS[fault](world)
    world.run(chance.choice((1, 8, 20)) * chance.random())
    return world


def fail(machine, kind):
    machine.check_status = 1
    if kind == "crash-loop":
        machine.restarts = True
        machine.lives_s = 2
    if kind in {"crash-loop", "exit"}:
        machine.exit("exit-code")


def expect_failover(world):
    seconds_until(world, lambda: set(world.running()) & set(STANDBYS), 30)


@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("kind", SETS)
def test_a_failing_set_moves_within_30_seconds(three, kind, fault, seed):
    world = isolated(three, kind, seed, fault)
    fail(world["node1"], kind)
    expect_failover(world)


@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.parametrize("kind", SETS)
def test_a_failover_skips_a_standby_that_cannot_be_called(three, kind, seed):
    world = three(**SETS[kind])
    chance = random.Random(f"{kind} {seed}")
    world.run(chance.uniform(3, 6))
    world["node2"].block_calls()
    world.run(chance.uniform(0, 3))
    lease = world.queue()[0].lease
    fail(world["node1"], kind)
    seconds_until(world, lambda: world.queue()[0].lease != lease, 30)
    seconds_until(world, lambda: world.running() == ["node3"], 2)


def test_the_reason_is_recorded_and_the_host_returns_as_a_standby(three):
    world = isolated(three, "address")
    fail(world["node1"], "address")
    expect_failover(world)
    world["node1"].check_status = 0
    world["node1"].heal()
    world.run(15)
    move = services.decode(services.Move(), world.get(f"{SERVICES}{TARGET}"))
    assert move[:3] == ("node2", "node1", QueueStatus.AILING)
    assert world.states() == {"node1": "waits", "node2": "runs", "node3": "waits"}


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("kind", ["address", "required-check"])
def test_a_healthy_set_stays(three, kind, fault):
    world = isolated(three, kind, fault=fault)
    world.least = 1
    world.run(15)
    world.put("unrelated", "write")
    world["node1"].reload_elect()
    world.run(40)
    assert (world.running(), starts(world)) == (["node1"], 1)


def frozen_disks(world):
    world.nodes.freeze_disks(are_frozen=True)
    yield
    world.nodes.freeze_disks(are_frozen=False)


def no_standby(world):
    for node in STANDBYS:
        world[node].stop_elect()
    yield
    world["node3"].elect()


def check_fails_everywhere(world):
    for node in STANDBYS:
        world[node].check_status = 1
    yield
    world["node3"].check_status = 0


def late_hold(world):
    hold(world, "node1")
    yield
    resume(world)


def drained_standbys(world):
    world.drain(*STANDBYS)
    yield
    world.drain()


def busy_mount(world):
    """The fake host has no mounts. A process that cannot be killed blocks the stop likewise."""
    world["node1"].has_leftovers = world["node1"].disk_hangs = True
    yield
    world["node1"].disk_hangs = False


@pytest.mark.parametrize("seed", seeds(1))
@pytest.mark.parametrize(
    ("kind", "obstacle"),
    [
        *(
            (kind, obstacle)
            for kind in ("address", "optional-check", "crash-loop")
            for obstacle in (frozen_disks, no_standby, late_hold)
        ),
        ("address", check_fails_everywhere),
        ("crash-loop", drained_standbys),
        ("optional-check", busy_mount),
        ("required-check", busy_mount),
        ("required-check", late_hold),
        ("exit", late_hold),
    ],
)
def test_a_failing_set_waits_for_an_obstacle(three, kind, obstacle, seed):
    world = isolated(three, kind, seed)
    lease = world.queue()[0].lease
    world.least = 0 if kind in {"required-check", "exit"} else 1
    for _ in obstacle(world):
        fail(world["node1"], kind)
        world.run(50)
        assert world.queue()[0].lease == lease
    world.least = 0
    expect_failover(world)


def test_a_set_that_failed_before_the_partition_moves_when_a_standby_recovers(three):
    world = three(**SETS["address"])
    for _ in check_fails_everywhere(world):
        world.run(10)
        fail(world["node1"], "address")
        world.run(10)
        world["node1"].block_calls()
    expect_failover(world)


def test_a_new_agent_that_cannot_confirm_the_lock_does_not_block_the_standbys(three):
    world = isolated(three, "exit")
    world["node1"].kill_elect()
    expect_failover(world)


def test_a_host_that_cannot_start_does_not_block_the_standbys(three):
    world = three(**SETS["address"])
    for node in STANDBYS:
        world[node].stop_elect()
    fail(world["node1"], "address")
    world["node1"].stop_elect()
    world.run(3)
    world["node1"].elect()
    world.run(10)
    assert (world.running(), world.queue()[0].node) == ([], "node1")
    world["node1"].block_calls()
    world["node2"].elect()
    expect_failover(world)


@pytest.mark.parametrize("kind", ["address", "required-check", "fenced"])
def test_a_closed_lease_moves_the_set_to_the_requested_host(three, kind):
    world = isolated(three, kind)
    move_request(world, "node3")
    world.lease("close", world.queue()[0].lease, services.WAS_MOVED)
    seconds_until(world, lambda: world.running() == ["node3"], 15)
    assert world["node2"].starts == 0


def test_a_member_cannot_release_the_lock_of_another_member(three):
    world = three()
    lease = world.queue()[0].lease
    handovers = world.nodes.cluster["node2"].node.handovers
    assert world.do(partial(handovers.release, world.unit, lease, "", 2)) == "no"
    assert world.queue()[0].lease == lease


def test_a_single_failed_write_does_not_isolate_a_failing_holder_permanently(three):
    world = three(**SETS["address"])
    next(no_standby(world))
    fail(world["node1"], "address")
    world.run(10)
    world["node1"].agent.queue.has_failed_write = True
    hold(world, "node1")
    world.run(5)
    assert held(world).step == services.SAVED

"""Sets of only addresses in virtual time: their short default TTL, and the pauses it tolerates."""

from __future__ import annotations

import pytest

from raftd.ha.base.margins import ADDRESS_TTL_S, Margins
from raftd.ha.local.settings import CheckSettings
from raftd.workloads import agents
from raftd.workloads.keys import report_of
from tests.raftd.ha.agent.elections import make_world
from tests.raftd.ha.agent.elections_host import TARGET
from tests.raftd.ha.agent.elections_nodes import NODES
from tests.raftd.ha.agent.steps import (
    move_request,
    three,
)

__all__ = ["make_world", "three"]

pytestmark = pytest.mark.long

GRACE_S = 10
SHORT = dict.fromkeys(NODES, ADDRESS_TTL_S)


@pytest.fixture
def world(three):
    """The test fails as soon as no host has the address."""
    world = three(unit=TARGET)
    world.run(GRACE_S)
    world.least = 1
    return world


def ttls(world):
    leases = {each.id: each.ttl_ms / 1000 for each in world.do(world.nodes.leases)}
    return {each.node: leases[each.lease] for each in world.queue()}


def finding(world):
    report = agents.decode(world.get(report_of(TARGET, world.queue()[0].lease)))
    return " ".join(fact.text for fact in report.facts)


@pytest.mark.parametrize(("margins", "limit_s"), [(Margins(), 2.9), (Margins(1.5), 2)])
def test_an_address_fails_over_soon_after_its_ttl(three, margins, limit_s):
    world = three(margins, unit=TARGET)
    world.run(GRACE_S)
    world["node1"].power_off()
    world.run(limit_s)
    assert world.running() == ["node2"]


def test_an_isolated_holder_keeps_its_address_until_one_tick_before_the_deadline(world):
    holder = world["node1"]
    holder.systemd_hangs = True
    holder.cut()
    world.run(0.5)
    world.run(holder.until - ADDRESS_TTL_S / 15 - world.now - 0.01)
    world.least = 0
    world.run(0.02)
    assert not holder.shows_address


@pytest.mark.parametrize("is_writing", [False, True])
def test_each_renewal_is_published_immediately_even_while_a_write_hangs(world, is_writing):
    holder = world["node1"]
    if is_writing:
        world.nodes.freeze_disks(are_frozen=True)
        holder.has_program = False  # the agent must report that
        holder.files.conflicts = lambda _: ["02:00:00:00:00:01"]
    left = []
    for _ in range(500):
        world.run(0.013)
        left.append(holder.until - world.now)
    ticks = 2.6 if is_writing else 2.1
    assert min(left) > ADDRESS_TTL_S * (1 - ticks / 15)


def test_a_pause_of_the_agent_that_the_lease_outlasts_has_no_effect(world):
    holder = world["node1"]
    for _ in range(10):
        holder.process.frozen_until = world.now + 1.9
        world.run(2.47)
    assert (holder.starts, world.running()) == (1, ["node1"])


@pytest.mark.parametrize("margins", [Margins(), Margins(1.5)])
def test_no_service_stops_while_all_disks_hang(three, margins):
    world = three(margins, CheckSettings("command", "probe", timeout_s=100), unit=TARGET)
    world.run(GRACE_S)
    world.least = 1
    move_request(world, "node9")  # the holder keeps trying to delete this
    world.nodes.freeze_disks(are_frozen=True)
    world["node1"].check_status, world["node1"].systemd_hangs = None, True
    world.run(60)
    world.nodes.freeze_disks(are_frozen=False)
    world.run(10)
    assert sorted(each.node for each in world.queue()) == [*NODES]


def test_the_link_to_the_leader_is_not_needed(world):
    world.nodes.cluster.network.cut |= {("node1", "node3"), ("node3", "node1")}
    world["node1"].files.conflicts = lambda _: ["02:00:00:00:00:01"]
    world.run(30)
    assert (world["node1"].starts, world.running()) == (1, ["node1"])


@pytest.mark.parametrize("has_service", [False, True])
def test_a_slow_reload_loses_neither_the_lock_nor_a_place(three, has_service):
    world = three(Margins(2), election_s=2.5) if has_service else three(unit=TARGET)
    world.run(GRACE_S)
    world.least, before = 1, world.queue()
    for machine in world.machines.values():
        machine.exec_s = 5
        machine.reload_elect()
    world.run(5.5)
    world["node1"].cut()  # the successor still relies on the grace period
    world.run(4)
    world["node1"].heal()
    world.run(10)
    assert [each.lease for each in world.queue()] == [each.lease for each in before]


def test_a_reload_waits_until_the_lease_can_be_extended(world):
    holder = world["node1"]
    first, holder.exec_s = holder.agent, 5
    holder.cut()
    holder.reload_elect()
    world.run(1)
    holder.heal()
    world.run(10)
    assert holder.agent is not first


def test_a_set_that_gains_a_service_is_reported_and_stops_early_enough(world):
    for machine in world.machines.values():
        machine.has_service, machine.stop_s = True, 1000
        machine.files.reloads += 1
    world.run(4)
    assert ttls(world) == {"node1": ADDRESS_TTL_S, "node2": 15, "node3": 15}
    assert "`raftctl units move app.target NODE`" in finding(world)
    holder, world.least = world["node1"], 0
    holder.cut()
    world.run(0.5)
    world.run(holder.until - Margins(ADDRESS_TTL_S).term_s - world.now + 0.01)
    assert holder.state == "deactivating"
    world.run(5)
    assert (world.running() in (["node2"], ["node3"]), finding(world)) == (True, "")

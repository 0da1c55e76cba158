"""A set of addresses resumes on the same lease after a short outage, if it still has its locks."""

from __future__ import annotations

import random
from contextlib import suppress

import pytest

from raftd.api.leases.lock_queue import LockQueue
from raftd.errors import CallFailed
from raftd.ha.base.margins import ADDRESS_TTL_S, Margins
from raftd.ha.local.settings import CheckSettings
from raftd.workloads import agents
from raftd.workloads.keys import place_of, report_of
from tests.raftd.ha.agent.elections import make_world
from tests.raftd.ha.agent.elections_host import ADDRESS, TARGET, FakeHost, FakeProbe
from tests.raftd.ha.agent.steps import CHECK, move_request, seconds_until, seeds, three

__all__ = ["make_world", "three"]

pytestmark = pytest.mark.long

GRACE_S = 10


@pytest.fixture
def world(three):
    return three(unit=TARGET, election_s=1)  # A node needs a few heartbeats to catch up.


def until_withdrawn(world, *machines):
    """Partition these hosts, and wait until no host has the address."""
    for machine in machines or [world["node1"]]:
        machine.cut()
    began = world.now
    while world.running():
        assert world.now < began + 3
        world.run(0.02)


def heal(world):
    for machine in world.machines.values():
        machine.heal()


def forbid_address(world, machine):
    """Fail the test as soon as this machine shows the address again on its present lease."""
    lease, check = machine.agent.tenure.lease, world.check

    def stricter_check():
        check()
        assert not (machine.shows_address and machine.agent.tenure.lease == lease)

    world.check = stricter_check


def said(machine, text):
    return sum(text in line for line in machine.said)


@pytest.mark.parametrize(
    ("names", "seconds"),
    [
        (["node1"], 2.3),
        (["node1", "node2", "node3"], 3),
        (["node1", "node2", "node3"], 12),
    ],
)
def test_an_address_returns_promptly_on_the_same_lease(world, names, seconds):
    holder = world["node1"]
    lease, ends_at = holder.agent.tenure.lease, world.now + seconds
    until_withdrawn(world, *(world[name] for name in names))
    assert not holder.files.permits()
    world.run(ends_at - world.now)
    heal(world)
    world.run(0.2)
    assert (world.running(), holder.files.permits()) == (["node1"], True)
    world.least = 1
    world.run(10)
    assert (world.queue()[0].lease, holder.starts) == (lease, 1)
    assert not holder.agent.eligibility.retry_at
    [gap] = agents.decode(world.get(report_of(TARGET, lease))).gaps
    assert gap.last_up_ms <= (ends_at - seconds) * 1000 < gap.withdrawn_ms < gap.restored_ms
    assert gap.restored_ms == pytest.approx(ends_at * 1000 + 100, abs=100)


@pytest.mark.parametrize("change", ["delete", "delete another", "revoke", "close"])
def test_an_address_stays_withdrawn_if_its_lock_was_taken_during_the_outage(world, change):
    """The holder's node applies the change late, so its session is renewed first."""
    holder = world["node1"]
    lease = holder.agent.tenure.lease
    for standby in ("node2", "node3"):
        world[standby].kill_elect(restart=False)
    until_withdrawn(world)
    forbid_address(world, holder)
    match change:
        case "delete":
            world.put(place_of(TARGET, lease), None)
        case "delete another":
            world.put(place_of(ADDRESS, lease), None)
        case "revoke":
            world.lease("revoke", lease)
        case "close":
            world.lease("close", lease, "an administrator has closed it")
    holder.heal()
    holder.block_calls()
    world.run(0.2)
    holder.heal()
    world.run(4)
    assert (said(holder, "lost the lock"), said(holder, "cannot confirm")) == (1, 0)
    assert world.running() == ["node1"]  # with a new lease


def test_a_key_that_was_created_again_does_not_confirm_the_lock(world, monkeypatch):
    holder = world["node1"]
    lease = holder.agent.tenure.lease
    world["node2"].stop_elect()
    world["node3"].stop_elect()
    world.run(2)
    monkeypatch.setattr(LockQueue, "_notify", lambda *_: None)  # The session has not noticed yet.
    until_withdrawn(world)
    forbid_address(world, holder)
    world.put(place_of(TARGET, lease), None)
    world.put(place_of(TARGET, lease), "runs", lease)
    holder.heal()
    world.run(2)
    assert said(holder, "lost the lock: its key was deleted") == 1


def test_a_lease_that_cannot_be_confirmed_does_not_block_the_failover(world):
    """The holder's node renews the lease again, but receives no entries."""
    holder = world["node1"]
    until_withdrawn(world)
    forbid_address(world, holder)
    world.put("app/key", "the holder's node lacks this entry")
    holder.heal()
    holder.block_calls()
    world.run(1.4)
    assert said(holder, "lost the lock: cannot confirm it after an outage") == 1
    world.run(5)
    assert world.running() in (["node2"], ["node3"])


def test_an_abandoned_lease_does_not_restore_the_address_while_systemd_hangs(world):
    """The address process restores its address whenever the published deadline advances."""
    holder = world["node1"]
    until_withdrawn(world)
    world.put("app/key", "the holder's node lacks this entry")
    holder.systemd_hangs = True
    holder.heal()
    holder.block_calls()
    world.run(2)
    assert said(holder, "lost the lock") == 1
    assert holder.until < world.now


def test_the_third_suspension_within_twenty_seconds_ends_the_lease(world):
    holder = world["node1"]
    for _ in range(2):
        until_withdrawn(world)
        holder.heal()
        world.run(1)
        assert world.running() == ["node1"]
    until_withdrawn(world)
    forbid_address(world, holder)
    holder.heal()
    world.run(4)
    assert (len(world.running()), said(holder, "3 times within 20 s")) == (1, 1)


def test_occasional_suspensions_never_end_the_lease(world):
    holder = world["node1"]
    for _ in range(5):
        until_withdrawn(world)
        holder.heal()
        world.run(9)
    assert (world.running(), holder.starts, said(holder, "resumed")) == (["node1"], 1, 5)


def test_a_long_outage_ends_the_suspension(world):
    holder = world["node1"]
    until_withdrawn(world)
    world.run(14.5)
    assert (holder.is_started, world.running()) == (True, ["node2"])
    world.run(1)
    assert not holder.is_started


def test_a_frozen_agent_confirms_its_locks_before_the_address_returns(world):
    holder = world["node1"]
    holder.process.frozen_until, holder.watchdog_at = world.now + 2.8, float("inf")
    world.run(2.7)
    assert not world.running()
    world.run(0.2)
    assert (world.running(), said(holder, "resumed")) == (["node1"], 1)


@pytest.mark.parametrize("reason", ["exit", "service", "address remains", "address fails"])
def test_a_suspended_set_is_stopped_immediately_if_necessary(world, reason):
    holder = world["node1"]
    until_withdrawn(world, *world.machines.values())
    match reason:
        case "exit":
            holder.stop_elect()
        case "service":
            holder.has_service = True
            holder.files.reloads += 1
        case "address remains":
            holder.keeps_address = True
        case "address fails":
            holder.has_address = False
    world.run(0.5)
    assert not holder.is_started


@pytest.mark.parametrize(
    ("margins", "check", "unit"),
    [
        (Margins(ADDRESS_TTL_S), None, "app.service"),
        (Margins(ADDRESS_TTL_S, stop_s=0.4), None, TARGET),
        (Margins(ADDRESS_TTL_S), CheckSettings("command", "probe", exclusive=True), TARGET),
    ],
    ids=["service", "stop time", "exclusive check"],
)
def test_other_sets_stop_at_their_deadline(three, margins, check, unit):
    world = three(margins, check, unit=unit)
    world.run(GRACE_S)
    until_withdrawn(world, *world.machines.values())
    world.run(0.2)
    assert (world["node1"].is_started, said(world["node1"], "suspending")) == (False, 0)


@pytest.mark.parametrize("cause", ["check", "move"])
def test_a_failed_check_or_a_move_request_takes_effect_after_the_outage(three, cause):
    world = three(check=CHECK, unit=TARGET)
    world.run(GRACE_S)
    holder = world["node1"]
    if cause == "check":
        until_withdrawn(world, *world.machines.values())
        holder.check_status = 1
        world.run(10)
        assert holder.agent.standby_check.failure
    else:
        until_withdrawn(world)
        move_request(world, "node2")
    heal(world)
    world.run(8)
    assert world.running() in (["node2"], ["node3"])


def test_a_check_of_the_address_itself_does_not_fail_during_the_gap(three, monkeypatch):
    check = CheckSettings("command", "probe 192.0.2.10", interval_s=0.1, failures=1)
    world = three(check=check, unit=TARGET)
    holder = world["node1"]
    monkeypatch.setattr(FakeHost, "fork", lambda *_: FakeProbe(int(not holder.files.permits())))
    world.run(GRACE_S)
    until_withdrawn(world, *world.machines.values())
    world.run(3)
    heal(world)
    world.run(5)
    assert (world.running(), holder.starts) == (["node1"], 1)


def test_the_notify_command_learns_of_the_gap(make_world):
    world = make_world("node1", unit=TARGET)
    holder = world["node1"]
    holder.needs_address = True
    holder.settings = holder.settings._replace(notify="announce")
    holder.elect()
    world.run(GRACE_S)
    until_withdrawn(world)
    world.run(0.1)
    assert [run["RAFTD_EVENT"] for run in holder.notified] == ["start", "stop"]
    holder.heal()
    world.run(1)
    assert [run["RAFTD_EVENT"] for run in holder.notified] == ["start", "stop", "start"]


def is_settled(world):
    """Return whether a host has the address without a grace period, and the others are queued."""
    holders = [world[name] for name in world.running()]
    return holders and holders[0].until < world.now + ADDRESS_TTL_S and len(world.queue()) == 3


@pytest.mark.parametrize("seed", seeds(2))
def test_two_hosts_never_have_the_address_whatever_happens_during_a_suspension(three, seed):
    """Without a deadline to wait for, a deletion or revocation starts the standby immediately."""
    chance = random.Random(seed)
    world = three(unit=TARGET)
    for _ in range(8):
        seconds_until(world, lambda: is_settled(world), 60)
        world.run(chance.random())
        [name] = world.running()
        holder = world[name]
        lease = holder.agent.tenure.lease
        until_withdrawn(world, holder)
        changes = [
            lambda: None,
            lambda lease=lease: world.put(place_of(TARGET, lease), None),
            lambda lease=lease: world.lease("revoke", lease),
            lambda lease=lease: world.lease("close", lease, "closed"),
            holder.kill_elect,
            holder.reload_elect,
            lambda name=name: world.nodes.restart(name, 0.2, is_planned=False),
        ]
        with suppress(CallFailed):
            chance.choice(changes)()
        world.run(chance.choice((0.01, 0.2, 3)) * chance.random())
        holder.heal()
        holder.block_calls(chance.choice(([], list(world.machines))))
        world.run(2 * chance.random())
        holder.heal()

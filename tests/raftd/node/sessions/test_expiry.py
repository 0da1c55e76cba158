"""The leader ends a direct lease soon after a majority has stopped renewing it, and no earlier."""

import pytest
import trio

from raftd.node.requests.lease_times import GRACE
from raftd.raft.state import Role
from raftd.state_machine.kv.commands import LeaseEnd, LeaseExpire
from tests.raftd.node.sessions.members import TTL

TICK = TTL / 15
LIMIT = 1.12 * TTL + TICK / 2


@pytest.fixture
async def leader(members):
    leader, *_ = members
    await leader.become(Role.LEADER)
    return leader


def renew_at(voters, *leases):
    """Renew the leases at these voters, and return the time."""
    for member in voters:
        assert member.respond("renew", *leases).lost == ()
    return trio.current_time()


def times(members, kind):
    return [time for time, command in members.appended if isinstance(command, kind)]


def soon_after(time, seconds=0.03):
    """Return what equals a list of one time, at most `seconds` after `time`."""
    return [pytest.approx(time + seconds / 2, abs=seconds / 2)]


async def test_each_lease_is_closed_and_then_ended_at_its_own_limit(members, leader):
    first, second = await members.grant(), await members.grant()
    renewed = renew_at(members, first)
    await trio.sleep(0.35)
    renew_at(members, second)
    await trio.sleep(LIMIT + 1)
    assert [command for _, command in members.appended] == [
        LeaseExpire((first,)),
        LeaseEnd(leader.current_term, ((first, first),)),
        LeaseExpire((second,)),
        LeaseEnd(leader.current_term, ((second, second),)),
    ]
    for kind in (LeaseExpire, LeaseEnd):
        limit = renewed + LIMIT
        assert times(members, kind) == soon_after(limit) + soon_after(limit + 0.35)
    assert len(members.sent("ask", leader.name)) < 100


async def test_the_leader_asks_nothing_while_renewals_arrive(members, leader):
    lease = await members.grant()
    for _ in range(5):
        renew_at(members, lease)
        await trio.sleep(0.3 * TTL)
    assert not members.requests


async def test_a_holder_that_reaches_only_the_followers_keeps_its_lease(members, leader):
    _, *followers = members
    lease = await members.grant()
    for _ in range(8):
        renew_at(followers, lease)
        await trio.sleep(0.2 * TTL)
    assert not members.appended
    assert 0 < len(members.sent("ask", leader.name)) < 100


async def test_a_renewal_before_the_close_is_committed_delays_the_end(members, leader):
    _, *followers = members
    members.commit_s = 0.3
    lease = await members.grant()
    await trio.sleep(LIMIT)
    assert times(members, LeaseExpire)
    renewed = renew_at(followers, lease)
    await trio.sleep(LIMIT + 1)
    assert len(times(members, LeaseExpire)) == 1
    assert times(members, LeaseEnd) == soon_after(renewed + LIMIT)


async def test_a_voter_that_has_not_applied_the_close_refuses_the_lease_too(members, leader):
    _, lagging, _ = members
    lease = await members.grant()
    lagging.is_applying = False
    await members.close(lease, "maintenance")
    await trio.sleep(TTL / 2)
    assert lagging.respond("renew", lease).lost
    await trio.sleep(LIMIT)
    assert [type(command) for _, command in members.appended] == [LeaseEnd]


async def test_a_slow_response_completes_the_majority(members, leader):
    _, quick, slow = members
    slow.response_s = 0.01
    lease = await members.grant()
    renewed = renew_at(members, lease)
    await trio.sleep(0.5)
    renew_at([quick], lease)
    await trio.sleep(LIMIT + 0.5)
    assert times(members, LeaseExpire) == soon_after(renewed + LIMIT)


async def test_a_dead_voter_delays_nothing(members, leader):
    _, other, dead = members
    lease = await members.grant()
    dead.stop()
    await trio.sleep(0.35)
    renewed = renew_at([other], lease)
    await trio.sleep(LIMIT + 0.5)
    assert times(members, LeaseEnd) == soon_after(renewed + LIMIT)


async def test_a_leader_closes_nothing_until_it_reaches_a_majority(members, leader):
    await members.grant()
    members.cut = {("n1", "n2"), ("n1", "n3")}
    await trio.sleep(2 * LIMIT)
    assert not members.appended
    members.cut.remove(("n1", "n2"))
    await trio.sleep(0.5 + 4 * TICK + 0.05)
    assert not members.leases


async def test_a_former_leader_stops_asking(members, leader):
    await members.grant()
    members.cut = {("n1", "n2"), ("n1", "n3")}
    await trio.sleep(TTL / 2)
    await leader.become(Role.FOLLOWER)
    members.requests.clear()
    await trio.sleep(LIMIT)
    assert not members.requests


async def test_a_new_leader_gives_the_holder_a_head_start(members):
    leader, *_ = members
    await members.grant()
    await trio.sleep(10)
    elected = trio.current_time()
    await leader.become(Role.LEADER)
    await trio.sleep(5 * TICK)
    assert times(members, LeaseExpire) == soon_after(elected + 3 * TICK, TICK)


async def test_only_a_question_that_begins_after_the_head_start_can_close_a_lease(members):
    leader, *followers = members
    lease = await members.grant()
    for follower in followers:
        follower.response_s = 2 * TICK
    await trio.sleep(10)
    await leader.become(Role.LEADER)
    await trio.sleep(4.5 * TICK)  # the third question is under way, and outlasts the head start
    renew_at(members, lease)
    await trio.sleep(5 * TICK)
    assert not members.appended


@pytest.mark.parametrize("has_forgotten", [False, True])
async def test_a_silence_that_the_voters_remember_needs_no_second_head_start(
    members, leader, has_forgotten
):
    _, successor, _ = members
    await members.grant()
    await trio.sleep(TTL / 2)
    leader.stop()
    await trio.sleep(LIMIT)
    if has_forgotten:
        successor.voter.evidence.silences.clear()
    elected = trio.current_time()
    await successor.become(Role.LEADER)
    await trio.sleep(TICK)
    assert times(members, LeaseEnd) == soon_after(elected)


async def test_a_renewal_ends_the_silence_and_the_head_start(members, leader):
    lease = await members.grant()
    await trio.sleep(TTL / 2)
    assert all(member.voter.evidence.silences for member in members)
    renew_at(members, lease)
    await trio.sleep(0.3 * TTL)
    assert not any(member.voter.evidence.silences for member in members)
    members.cut = {("n1", "n2"), ("n1", "n3")}
    await trio.sleep(LIMIT)
    members.cut.clear()
    await trio.sleep(3 * TICK)
    assert not members.appended


async def test_a_lease_expires_although_a_needed_voter_keeps_restarting(members, leader):
    *_, dead = members
    lease = await members.grant(ttl=15)
    renewed = renew_at(members, lease)
    dead.stop()
    for _ in range(15):
        members.start("n2")
        await trio.sleep(4)
    assert times(members, LeaseExpire) == soon_after(renewed + 15 + GRACE, 15 / 3)
    # The last restart before the close may have followed a renewal with the grace period.
    restarted = renewed + 28
    assert times(members, LeaseEnd) == soon_after(restarted + 1.12 * (15 + GRACE) + 0.5, 0.5)

"""A voter renews a lease only if it may, and never reports a lease as older than it can be."""

from unittest.mock import AsyncMock

import pytest
import trio

from raftd.errors import EXPIRED, NoQuorum
from raftd.node.requests.lease_times import GRACE
from raftd.node.sessions.evidence import MAX_GAP
from raftd.node.sessions.voter import voters_of
from raftd.raft.configuration import Configuration
from raftd.wire.client_messages import RelayedRead
from tests.raftd.node.sessions.members import NAMES, SETTLE

SLEWED_GRACE = 1.12 * GRACE


def age(member, lease):
    (age_ms,) = member.respond("ask", lease).ages_ms
    return pytest.approx(age_ms / 1000, abs=0.002)


def has_grace(member, lease):
    (age_ms,) = member.respond("ask", lease).ages_ms
    return age_ms < -1000 * GRACE


def assert_rejects_requests(member, lease):
    for action in ("renew", "ask", "refuse"):
        with pytest.raises(NoQuorum, match="not up to date"):
            member.respond(action, lease)


async def test_a_lease_ages_from_its_grant_or_from_its_longest_promise(members):
    member, *_ = members
    assert not member.voter.first_lease.is_set()
    lease = await members.grant()
    assert member.voter.first_lease.is_set()
    await members.grant()
    assert age(member, lease) == 2 * SETTLE
    member.respond("list", lease)
    assert age(member, lease) == 2 * SETTLE
    assert member.respond("renew", lease).lost == ()
    assert age(member, lease) == 0
    await trio.sleep(1)
    assert member.voter.grace_left == 0
    member.respond("renew", lease, grace=True)
    await trio.sleep(1)
    member.respond("renew", lease)
    assert age(member, lease) == 1 - SLEWED_GRACE
    assert member.voter.grace_left == pytest.approx(SLEWED_GRACE - 1)


async def test_a_lost_lease_is_reported_with_its_reason_and_is_not_renewed(members):
    member, *_ = members
    refused, closed, revoked, alive = [await members.grant() for _ in range(4)]
    member.respond("renew", refused, closed)
    assert member.respond("refuse", refused).lost == ((refused, EXPIRED),)
    await members.close(closed, "maintenance")
    await members.revoke(revoked)
    assert member.respond("refuse", closed).lost == ((closed, "maintenance"),)
    response = member.respond("renew", refused, closed, revoked, alive)
    assert dict(response.lost) == {refused: EXPIRED, closed: "maintenance", revoked: ""}
    assert age(member, refused) == 2 * SETTLE
    assert age(member, closed) == 2 * SETTLE
    assert member.voter.ids == {alive}


async def test_a_lease_is_gone_only_if_its_grant_has_been_applied(members):
    member, *_ = members
    members.commit({})
    await trio.sleep(1.1)
    assert not member.has_sessions
    assert member.respond("renew", 1).lost == ((1, ""),)
    assert member.respond("renew", 3, grace=True).lost == ()
    assert member.has_sessions
    assert member.voter.first_lease.is_set()
    members.commit({})
    await trio.sleep(SETTLE)
    assert member.has_sessions
    assert await members.grant() == 3
    assert has_grace(member, 3)


async def test_the_notes_about_a_lease_are_deleted_with_the_lease(members):
    lease = await members.grant()
    member = members.start("n1")
    await trio.sleep(SETTLE)
    member.respond("list", silences_ms=((lease, 5),), final_ages_ms=((lease, 7),))
    assert member.respond("ask", lease).silences_ms == (5,)
    assert member.respond("refuse", lease).final_ages_ms == (7,)
    await members.revoke(lease)
    voter = member.voter
    assert not (voter._renewed or voter._refused or voter._heard or voter.evidence.silences)
    assert not member.has_sessions


@pytest.mark.parametrize("fault", ["diverged", "older", "before the snapshot"])
async def test_the_copy_ignores_a_state_that_cannot_be_trusted(members, fault):
    member, *_ = members
    lease = await members.grant()
    if fault == "older":
        member.applied_index = 0
    elif fault == "diverged":
        member.health.wrong_state = "its state has diverged"
        members.commit({})
    else:
        member.configurations[0] = 3, Configuration(NAMES)
        members.commit({})
    assert await member.voter.refresh() == (fault == "older")
    assert [*member.voter.leases] == [lease]


# ---- after a restart


async def test_a_restarted_voter_waits_for_a_linearizable_read(members):
    lease = await members.grant()
    await members.close(lease, "maintenance")
    member = members.start("n1", applied_index=lease, can_read=False)
    await trio.sleep(SETTLE)
    assert_rejects_requests(member, lease)
    assert member.respond("list").starting_incarnation == member.incarnation
    assert member.voter.grace_left == pytest.approx(SLEWED_GRACE)
    member.can_read = True
    await trio.sleep(SETTLE)
    assert_rejects_requests(member, lease)
    member.catch_up()
    await trio.sleep(SETTLE)
    assert member.respond("renew", lease).lost == ((lease, "maintenance"),)
    assert member.respond("list").starting_incarnation is None


async def test_a_read_of_a_diverged_state_does_not_start_a_voter(members):
    lease = await members.grant()
    member = members.start("n1", can_read=False)
    await trio.sleep(SETTLE)
    member.health.wrong_state = "its state has diverged"
    member.can_read = True
    await members.close(lease, "maintenance")
    assert_rejects_requests(member, lease)


@pytest.mark.parametrize("waited_s", [1, MAX_GAP + 1])
async def test_a_restarted_voter_assumes_the_grace_period_from_its_first_read(members, waited_s):
    lease = await members.grant()
    member = members.start("n1", can_read=False)
    await trio.sleep(waited_s)
    member.respond("list", relayed_read=RelayedRead(member.incarnation, lease))
    await members.grant()
    response = member.respond("ask", lease)
    assert age(member, lease) == SETTLE - SLEWED_GRACE
    assert response.heard_ms == (None,)
    assert response.uptime_ms / 1000 == pytest.approx(min(waited_s, MAX_GAP) + SETTLE, abs=0.002)
    member.respond("renew", lease)
    assert member.respond("ask", lease).heard_ms == (0,)
    assert has_grace(member, lease)


async def test_a_relayed_read_counts_for_this_start_and_when_it_is_applied(members):
    lease = await members.grant()
    await members.grant()
    member = members.start("n1", applied_index=lease, can_read=False)
    await trio.sleep(SETTLE)
    member.respond("list", relayed_read=RelayedRead(member.incarnation - 1, lease))
    member.respond("list", relayed_read=RelayedRead(member.incarnation, lease + 1))
    member.respond("list", relayed_read=RelayedRead(member.incarnation, lease + 5))
    assert_rejects_requests(member, lease)
    member.catch_up()
    await trio.sleep(SETTLE)
    assert has_grace(member, lease + 1)


# ---- changes of voters


@pytest.mark.parametrize(
    "changes",
    [
        [Configuration(("n1", "n2"), NAMES)],
        [Configuration(NAMES, since={"n3": 2})],
        [Configuration(("n1", "n2")), Configuration(NAMES)],
    ],
    ids=["joint", "reused name", "there and back"],
)
async def test_a_change_of_voters_pauses_a_voter_and_gives_the_grace_period(members, changes):
    member, *_ = members
    lease = await members.grant()
    member.is_applying = False
    for configuration in changes:
        await members.configure(configuration)
    unseen = await members.grant()
    assert_rejects_requests(member, lease)
    member.catch_up()
    await trio.sleep(SETTLE)
    assert member.respond("list").voters == voters_of(changes[-1])
    assert has_grace(member, lease)
    assert has_grace(member, unseen)
    assert not has_grace(member, await members.grant())


async def test_an_idle_voter_follows_a_change_of_voters_immediately(members):
    member, *_ = members
    configuration = Configuration(("n1", "n2"))
    await members.configure(configuration)
    assert member.respond("renew").voters == voters_of(configuration)


async def test_a_new_learner_neither_pauses_a_voter_nor_delays_an_expiry(members):
    member, *_ = members
    lease = await members.grant()
    member.is_applying = False
    await members.configure(Configuration(NAMES, learners=("n4",)))
    member.respond("renew", lease)
    member.catch_up()
    await trio.sleep(SETTLE)
    assert age(member, lease) == SETTLE


async def test_a_snapshot_counts_as_a_change_of_voters(members):
    member, *_ = members
    lease = await members.grant()
    member.raft.snapshot_voters_since = lease + 1
    assert_rejects_requests(member, lease)
    await members.configure(Configuration(NAMES))
    assert has_grace(member, lease)
    assert not has_grace(member, await members.grant())


async def test_a_voter_without_sessions_reads_the_leases_at_most_once_a_second(members):
    member, *_ = members
    member.no_sessions_at = 0
    await members.revoke(await members.grant())
    member.read = AsyncMock(wraps=member.read)
    for _ in range(20):
        members.commit({})
        await trio.sleep(0.1)
    assert 1 <= member.read.call_count <= 2

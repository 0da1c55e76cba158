"""A holder's node renews direct leases at a majority, and helps voters that cannot renew."""

from functools import partial
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from raftd.errors import NoQuorum
from raftd.node.sessions import read_relay, voter_changes
from raftd.node.sessions.renewals import ANNOUNCE_TIMEOUT, UNANSWERED_LIMIT
from raftd.raft.configuration import Configuration
from raftd.wire.client_messages import KeepAliveResponse
from tests.raftd.node.sessions.members import NAMES, SETTLE

ALIVE = KeepAliveResponse((), ())
DEAF = frozenset({("n2", "n1"), ("n3", "n1")})
"""The requests of n1 arrive, but the responses do not."""


async def fail_to_renew(member, lease, timeout):
    with pytest.raises(NoQuorum):
        await member.renewals.renew([lease], timeout)


async def add_learner(members):
    learner = members.start("n4")
    await members.configure(Configuration(NAMES, learners=("n4",)))
    return learner


async def test_a_renewal_reports_what_any_responding_voter_knows(members):
    holder, _, dead = members
    alive, closed, revoked = [await members.grant() for _ in range(3)]
    dead.stop()
    holder.is_applying = False
    await members.close(closed, "maintenance")
    await members.revoke(revoked)
    response = await holder.renewals.renew([alive, closed, revoked])
    assert response == KeepAliveResponse((revoked,), ((closed, "maintenance"),))
    assert holder.others_applied == len(members.states) - 1


async def test_a_renewal_goes_to_each_voter_on_each_connection(members):
    holder, other, _ = members
    lease = await members.grant()
    await add_learner(members)
    holder.spares = {"n3"}
    assert await holder.renewals.renew([lease]) == ALIVE
    calls = [(call.recipient, call.spare) for call in members.sent("renew", "n1")]
    assert sorted(calls) == [("n2", False), ("n3", False), ("n3", True)]
    assert other.voter.grace_left == 0
    assert other.others_applied == holder.applied_index


async def test_a_renewal_that_the_voters_reject_fails_immediately(members):
    holder, *_ = members
    lease = await members.grant()
    holder.can_read = False
    for name in ("n2", "n3"):
        members.start(name, can_read=False)
    with trio.fail_after(0.1):
        await fail_to_renew(holder, lease, 5)


async def test_a_node_that_gets_no_responses_stops_renewing_until_they_arrive_again(members):
    holder, other, _ = members
    lease = await members.grant()
    members.cut = DEAF
    for _ in range(10):
        await fail_to_renew(holder, lease, 0.2)
    assert other.voter.age(lease, trio.current_time()) >= 2 - UNANSWERED_LIMIT
    members.cut = set()
    members.requests.clear()
    for _ in range(2):
        assert await holder.renewals.renew([lease]) == ALIVE
    ids = [call.request.ids for call in members.requests if call.recipient == "n2"]
    assert ids == [(), (lease,), (lease,)]


async def test_spare_connections_are_tried_while_renewals_are_overdue_and_of_use(members):
    holder, *_ = members
    lease = await members.grant()
    await add_learner(members)
    time_left = Mock()
    renew = Mock()

    async def attempts(left_s):
        time_left.return_value = left_s
        holder.spare_attempts.clear()
        for _ in range(2):
            holder.renewals.reconnect_if_overdue(time_left, renew)
        await trio.sleep(0.49)
        made = sorted(holder.spare_attempts)
        time_left.return_value = None
        await trio.sleep(0.3)
        return made

    assert await attempts(2) == []
    members.cut = DEAF
    await fail_to_renew(holder, lease, 1)
    assert await attempts(2) == [("n2", 2)] * 5 + [("n3", 2)] * 5
    assert await attempts(-1) == [("n2", 0.5)] * 20 + [("n3", 0.5)] * 20
    assert await attempts(None) == []
    assert not renew.called
    members.cut = set()
    assert await attempts(60) == [("n2", 5)] * 2 + [("n3", 5)] * 2
    assert renew.call_count == 4
    renew.side_effect = lambda: holder.renewals.renew([lease])
    assert await attempts(60) == [("n2", 5), ("n3", 5)]


async def test_an_announcement_waits_until_the_nodes_of_open_leases_have_renewed(members):
    announcer, owner, _ = members
    await members.grant(node="n2")
    await members.close(await members.grant(node="n3"), "maintenance")
    owner.renewals.on_announced.append(partial(trio.sleep, 0.3))
    began = trio.current_time()
    await announcer.renewals.announce()
    assert 0.3 <= trio.current_time() - began < 0.4
    assert [call.recipient for call in members.requests] == ["n2"]
    owner.stop()
    with trio.fail_after(ANNOUNCE_TIMEOUT + 0.1):
        await announcer.renewals.announce()


async def test_lagging_voters_learn_of_a_revocation_from_any_member(members):
    lease, alive = await members.grant(), await members.grant()
    learner = await add_learner(members)
    learner.response_s = 0.1
    for name in NAMES:
        members.start(name, applied_index=learner.applied_index)
    await trio.sleep(SETTLE)
    await members.revoke(lease)
    await trio.sleep(0.6)
    holder, *_ = members
    assert await holder.renewals.renew([lease, alive]) == KeepAliveResponse((lease,), ())


# ---- relayed reads


async def test_a_rejected_request_gets_the_voter_a_read_index_after_each_restart(members):
    holder, *_ = members
    lease = await members.grant()
    for _ in range(2):
        restarted = members.start("n2", can_read=False)
        members.requests.clear()
        for _ in range(5):
            await holder.renewals.renew([lease])
        await trio.sleep(read_relay.PAUSE_S + 0.1)
        assert restarted.respond("renew", lease).lost == ()
        assert len(members.sent("list", "n1")) == 2


async def test_a_relayed_read_begins_after_the_voter_has_reported_its_start(members):
    holder, *_ = members
    lease = await members.grant()
    restarted = members.start("n2", applied_index=lease, can_read=False)
    restarted.response_s = 0.05
    holder.renewals.renew([lease])
    await trio.sleep(0.075)  # the voter's incarnation is on its way
    await members.close(lease, "maintenance")
    _, relayed = members.sent("list", "n1")
    assert relayed.request.relayed_read.index == lease + 1


async def test_relays_are_spaced_and_skip_a_voter_that_is_silent_or_has_started(members):
    holder, lagging, dead = members
    lease = await members.grant()
    dead.stop()
    lagging.raft.snapshot_voters_since = lease + 1
    for _ in range(4):
        holder.renewals.renew([lease])
        await trio.sleep(0.05)
    await trio.sleep(6)
    (call,) = members.sent("list", "n1")
    assert (call.recipient, call.request.relayed_read) == ("n2", None)


# ---- changes of voters


@pytest.fixture
def may_proceed(members):
    """What the algorithm of n1 calls before each step of a change of voters."""
    leader, *_ = members
    leader.raft = Mock(snapshot_voters_since=0)
    voter_changes.VoterChanges(leader, leader.renewals)
    (gate,) = leader.raft.gate_voter_changes.call_args.args
    leader.raft.changed.side_effect = lambda: leader.raft.proceeded(gate())
    return gate


async def test_each_step_of_a_change_of_voters_waits_for_an_announcement(members, may_proceed):
    leader, owner, _ = members
    assert may_proceed()
    await members.grant(node="n2")
    owner.renewals.on_announced.append(partial(trio.sleep, 0.3))
    for step in (1, 2):
        assert not may_proceed()
        await trio.sleep(0.2)
        assert not may_proceed()
        await trio.sleep(0.2)
        assert [call.args for call in leader.raft.proceeded.mock_calls] == [(True,)] * step
        assert len(members.sent("announce", "n1")) == step
        await trio.sleep(voter_changes.VALID_FOR)


@pytest.mark.parametrize("do_voters_recover", [True, False])
async def test_an_announcement_waits_for_a_time_until_the_voters_renew_again(
    members, may_proceed, do_voters_recover
):
    _, owner, other = members
    lease = await members.grant(node="n2")
    renew_with_grace = AsyncMock()
    owner.renewals.on_announced.append(renew_with_grace)
    owner.raft.snapshot_voters_since = other.raft.snapshot_voters_since = lease + 1
    assert not may_proceed()
    await trio.sleep(1)
    assert not renew_with_grace.called
    assert len(members.sent("renew", "n1")) <= 40
    if do_voters_recover:
        owner.raft.snapshot_voters_since = 0
    await trio.sleep(0.1 if do_voters_recover else voter_changes.READY_TIMEOUT - 0.9)
    assert renew_with_grace.called
    assert may_proceed()

"""When sessions and locks wait, resume and give up, in virtual time with a scripted daemon."""

import math
import os
from types import SimpleNamespace

import pytest
import trio

from raftd.client import NoDaemon, NoQuorum, Refused, SessionLost, TimedOut, deadline, leases, locks
from raftd.client.errors import ProtocolViolation
from raftd.client.leases import AsyncLease, AsyncSession
from raftd.client.locks import AsyncLock
from raftd.client.values import LeaseState
from raftd.errors import EXPIRED, NODE_REPLACED
from tests.raftd.client.leasing import asked, held
from tests.raftd.client.scripted import ScriptedDaemon
from tests.support.fake_daemon import Error, Stream

NO_QUORUM = Error("io.raftd.Leases.NoQuorum", {"reason": "no leader"})
REFUSED = Error("io.raftd.Leases.Refused", {"reason": "not yours"})
UNAVAILABLE = Error("io.raftd.Leases.Refused", {"reason": "not yet", "code": "unavailable"})
WAITING = held(15) | {"waiting": 1}
GRANTED = held(30) | {"token": 9}


def lost(reason):
    return Error("io.raftd.Leases.Lost", {"lease": 8, "reason": reason})


def is_now(seconds):
    return trio.current_time() == pytest.approx(seconds, abs=0.001)


@pytest.fixture
def node(monkeypatch):
    for module in (deadline, leases, locks):
        monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=trio.current_time))
    monkeypatch.setattr(leases, "boot_time", trio.current_time)
    return ScriptedDaemon()


async def session_of(node, *answers, reserve=None, ttl=None):
    node.script(*answers)
    return await AsyncSession.open(node.pool, reserve, None, ttl=ttl)


async def lock_of(node, *answers, wait=None):
    node.script(*answers)
    return await AsyncLock.take(node.pool, "backup", 1, wait, None, None)


async def test_a_lease_counts_down_from_its_last_renewal_and_is_revoked_on_exit(node):
    node.answers["KeepAlive"] = held(20)
    async with AsyncLease(node.pool, LeaseState(8, 15, 15)) as lease:
        await trio.sleep(5)
        await lease.keep_alive()
        assert lease.remaining == 15
        await trio.sleep(16)
        assert lease.remaining == 0
    assert asked(node, "Revoke") == [{"lease": 8}]


@pytest.mark.parametrize(
    "reserve, ttl, lost_at", [(None, None, 17.5), (None, 3, 18.3), (0, None, 18.5), (10, None, 8.5)]
)
async def test_a_silent_session_is_lost_when_its_reserve_begins(node, reserve, ttl, lost_at):
    replies = Stream([held(15), 3, held(18.5), 19, held(40)])
    session = await session_of(node, replies, reserve=reserve, ttl=ttl)
    await session.wait(3.25)
    assert is_now(3.25)
    with pytest.raises(SessionLost, match="could not keep it alive"):
        await session.wait()
    assert is_now(lost_at)
    await trio.sleep(12)
    with pytest.raises(SessionLost, match="could not keep it alive"):
        await session.wait(0)
    assert len(node.asked("Session")) == 1, "closing the connection would revoke the lease"


@pytest.mark.parametrize(
    "ttl, reserve", [(0.9, 0), (61, 1), (math.nan, 1), (2, 2), (2, -1), (None, -1), (None, 11)]
)
async def test_an_invalid_ttl_or_reserve_is_refused_before_any_call(node, ttl, reserve):
    with pytest.raises(ValueError, match=r"seconds\)?, not"):
        await session_of(node, ttl=ttl, reserve=reserve)
    assert not node.calls


@pytest.mark.parametrize("ttl, reserve", [(1, 0), (60, 59)])
async def test_the_limits_of_the_ttl_and_the_reserve_are_accepted(node, ttl, reserve):
    await session_of(node, Stream([held(ttl, ttl)]), ttl=ttl, reserve=reserve)
    assert asked(node, "Session") == [{"ttl_ms": ttl * 1000, "reserve_ms": reserve * 1000}]


@pytest.mark.parametrize(
    "failure, kind", [(REFUSED, Refused), (Stream([]), TimedOut), (Stream([{}]), ProtocolViolation)]
)
async def test_opening_is_retried_after_a_disconnect_and_leaves_no_connection(node, failure, kind):
    with pytest.raises(kind):
        await session_of(node, Stream([], ends=True), failure)
    assert trio.current_time() > 0
    assert (len(node.asked("Session")), node.open_sessions) == (2, 0)


async def test_replies_count_without_a_wait_and_a_loss_ends_the_remaining_time(node):
    session = await session_of(node, Stream([held(15), 1, held(16), held(17), 2, lost("broken")]))
    await trio.sleep(1)
    assert session.remaining == 16
    await trio.sleep(1)
    with pytest.raises(SessionLost, match="broken"):
        await session.check()
    assert session.remaining == 0
    await session.aclose()
    with pytest.raises(SessionLost, match="broken"):
        await session.check()
    assert len(node.asked("Session")) == 1


@pytest.mark.parametrize("last, ends_at", [(held(115), 100.5), (lost("gone"), 100.55), (200, 101)])
async def test_a_check_after_a_long_pause_waits_briefly_for_a_current_reply(node, last, ends_at):
    session = await session_of(node, Stream([held(15), 3, held(18), 100.5, last]))
    await trio.sleep(100)
    if last == held(115):
        await session.check()
    else:
        with pytest.raises(SessionLost):
            await session.check()
    assert is_now(ends_at)


async def test_a_session_is_resumed_after_an_outage_and_keeps_its_latest_deadline(node):
    first = Stream([held(25) | {"node_id": "a"}, 1], ends=True)
    session = await session_of(node, first, NO_QUORUM, Stream([held(17), 4, held(26)]))
    node.is_up = False
    await session.wait(2)
    assert node.attempts <= 42
    node.is_up = True
    await session.wait(1)
    assert session.until == 25
    await session.wait(1)
    assert session.until == 26
    assert asked(node, "Session")[1:] == [{"resume": 8, "node_id": "a"}] * 2
    assert node.open_sessions == 1


@pytest.mark.parametrize("failure", [Stream([held(15), NO_QUORUM]), Stream([held(15)], ends=True)])
async def test_a_check_resumes_a_session_and_a_refusal_loses_it(node, failure):
    session = await session_of(node, failure, REFUSED)
    with pytest.raises(SessionLost, match="not yours"):
        await session.check()
    assert is_now(0)


async def test_a_session_pauses_between_attempts_while_there_is_no_quorum(node):
    session = await session_of(node, Stream([held(15)], ends=True), *[NO_QUORUM] * 100)
    await session.wait(0.5)
    assert 10 <= len(node.asked("Session")) <= 25


async def test_several_tasks_can_wait_for_one_session(node):
    session = await session_of(node, Stream([held(15), 0.5, held(20)]))
    async with trio.open_nursery() as nursery:
        for _ in range(2):
            nursery.start_soon(session.wait, 1)
    assert session.until == 20


@pytest.mark.parametrize("case", ["normal", "cancelled", "forked", "replaced"])
async def test_closing_revokes_only_the_own_lease_and_then_disconnects(node, monkeypatch, case):
    replies = [held(15), lost(NODE_REPLACED)] if case == "replaced" else [held(15)]
    open_at_revocation = []
    node.answers["Revoke"] = lambda _: open_at_revocation.append(node.open_sessions) or NO_QUORUM
    with trio.CancelScope() as scope:
        async with await session_of(node, Stream(replies)) as session:
            assert session.until <= 15
            if case == "cancelled":
                scope.cancel()
            if case == "forked":
                monkeypatch.setattr(leases, "os", SimpleNamespace(getpid=lambda: os.getpid() + 1))
    assert open_at_revocation == ([1] if case in {"normal", "cancelled"} else [])
    assert (session.remaining, node.open_sessions) == (0, 0)
    with pytest.raises(SessionLost):
        await session.check()


# ---- locks


@pytest.mark.parametrize(
    "wait, replies", [(None, [WAITING, 7.5]), (8, [WAITING, 7.5]), (0, [held(15), 2.5])]
)
async def test_a_wait_ends_with_the_reply_that_grants_the_lock(node, wait, replies):
    lock = await lock_of(node, Stream([*replies, GRANTED]), wait=wait)
    assert is_now(replies[-1])
    assert lock.token == 9
    assert not node.asked("Revoke")


@pytest.mark.parametrize(
    "wait, reply, seconds", [(0, WAITING, 0), (2.5, WAITING, 2.5), (0, held(15), 5)]
)
async def test_a_wait_that_times_out_leaves_the_queue(node, wait, reply, seconds):
    with pytest.raises(TimedOut, match='no lock "backup"'):
        await lock_of(node, Stream([reply]), wait=wait)
    assert is_now(seconds)
    assert (len(node.asked("Revoke")), node.open_sessions) == (1, 0)


@pytest.mark.parametrize(
    "later, is_lost",
    [({}, False), ({"token": 9}, False), ({"token": 12}, True), ({"waiting": 1}, True)],
)
async def test_a_resumed_lock_is_lost_if_its_key_was_replaced(node, later, is_lost):
    lock = await lock_of(node, Stream([GRANTED, 1], ends=True), Stream([held(31) | later]))
    if is_lost:
        with pytest.raises(SessionLost, match="its key was deleted"):
            await lock.wait(2)
    else:
        await lock.wait(2)
    assert lock.token == 9
    first, second = node.asked("Session")
    assert second["lock"] == first["lock"]


@pytest.mark.parametrize(
    "outage",
    [
        [NO_QUORUM],
        [UNAVAILABLE],
        [Stream([WAITING])],
        [Stream([WAITING, lost(EXPIRED)])],
        [Stream([WAITING], ends=True), lost("gone")],
    ],
    ids=["no quorum", "restored", "silent", "expired", "restarted"],
)
async def test_a_waiter_queues_again_after_an_outage(node, outage):
    node.answers["Get"] = NO_QUORUM
    lock = await lock_of(node, *outage, Stream([GRANTED]))
    assert lock.token == 9
    assert trio.current_time() > 0
    assert node.open_sessions == 1


@pytest.mark.parametrize(
    "answer, wait, kind",
    [
        (NO_QUORUM, 0, NoQuorum),
        (UNAVAILABLE, 0, Refused),
        (REFUSED, None, Refused),
        (Stream([WAITING, lost("broken")]), None, SessionLost),
        (Stream([GRANTED, lost("broken")]), None, SessionLost),
    ],
)
async def test_a_waiter_does_not_queue_again_after_other_failures(node, answer, wait, kind):
    node.answers["Get"] = {"item": None}
    with pytest.raises(kind):
        await lock_of(node, answer, wait=wait)
    assert node.open_sessions == 0


async def test_a_removed_node_or_a_wrong_socket_ends_the_wait(node):
    node.is_up = False
    with pytest.raises(NoDaemon):
        await lock_of(node)
    node.is_up = True
    node.answers["Get"] = Error("io.raftd.KV.Refused", {"reason": "removed"})
    with pytest.raises(Refused, match="removed"):
        await lock_of(node, UNAVAILABLE)
    assert not node.asked("Get")[0].get("stale"), "a removed node still serves stale reads"


async def test_the_wait_for_a_lock_also_limits_the_later_attempts(node):
    with pytest.raises(TimedOut):
        await lock_of(node, NO_QUORUM, Stream([]), wait=2)
    assert is_now(2)

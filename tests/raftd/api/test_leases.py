"""raftd.api.leases: until when a holder may rely on a lease, and when it is told otherwise."""

from __future__ import annotations

from contextlib import AsyncExitStack
from pathlib import Path

import pytest
import trio
import trio.abc
import trio.lowlevel
from trio.testing import MockClock

from raftd import errors
from raftd.api.base.access import Caller
from raftd.api.leases import renewer
from raftd.api.leases.leases import SESSION_TTL_MS
from raftd.api.leases.sessions import LeaseValidity, ServedSession
from raftd.node.peers.peers import AnyMessage
from raftd.scheduler.future import Future
from raftd.wire.client_messages import KeepAliveRequest, KeepAliveResponse
from tests.raftd.api.leasing import CALM, USER, exists, leases_of
from tests.raftd.node.cluster import Weather, running, until
from tests.raftd.node.faults import hold

TTL = SESSION_TTL_MS / 1000
MOST = TTL * 1.01 + 4.0
"""Seconds after which a lease that nobody keeps alive has ended in a healthy cluster."""
SLOW = 0.2
"""Seconds that a message takes to the leader, from there to the others, and back."""


def is_keep_alive(message: AnyMessage) -> bool:
    return isinstance(message, KeepAliveRequest)


async def test_a_session_lives_as_long_as_its_context(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path, raft=CALM) as cluster:
        leader = await cluster.leader()
        host, _ = await cluster.followers()
        leases = leases_of(host)
        began = trio.current_time()
        async with leases.session(caller=Caller(USER), timeout=5) as session:
            assert 0 <= (began + TTL) * 1000 - session.until_ms <= 1
            (found,) = await leases.list(stale=False, caller=Caller(0), timeout=5)
            assert (found.id, found.uid, found.node) == (session.id, USER, host.name)
            for _ in range(10):
                before = session.until_ms
                held = await session.next()
                assert held == LeaseValidity(
                    session.id, SESSION_TTL_MS, session.until_ms, is_direct=True
                )
                assert before < held.until_ms <= (trio.current_time() + TTL) * 1000
            assert trio.current_time() - began > MOST
            assert await exists(leader, session.id)
        await trio.sleep(0.1)
        assert not await exists(leader, session.id)


async def test_the_deadline_counts_from_when_the_renewal_was_sent(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """The response may be slow. Here it takes one round trip between the follower and a voter."""

    class Slow(Weather):
        async def hop(self, source: str, target: str) -> None:
            await trio.sleep(SLOW)

    async with running(tmp_path, raft=CALM, weather=Slow()) as cluster:
        await cluster.leader()
        host, _ = await cluster.followers()
        async with leases_of(host).session(caller=Caller(USER), timeout=5) as session:
            assert trio.current_time() + TTL - session.until_ms / 1000 >= 2 * SLOW
            for _ in range(3):
                held = await session.next()
                assert trio.current_time() + TTL - held.until_ms / 1000 >= 2 * SLOW


@pytest.mark.long
async def test_a_partitioned_node_reports_a_lost_session_only_after_it_reconnects(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """The client itself knows until when it may rely on the lease."""
    async with running(tmp_path, raft=CALM) as cluster:
        leader = await cluster.leader()
        host, _ = await cluster.followers()
        async with leases_of(host).session(caller=Caller(USER), timeout=5) as session:
            cluster.network.isolate(host.name, cluster.names)
            with trio.move_on_after(2 * MOST):
                await session.next()
            assert session.until_ms / 1000 < trio.current_time()
            assert not await exists(leader, session.id)
            cluster.network.heal()
            with pytest.raises(errors.LeaseLost, match="it has expired or was revoked"):
                await session.next()


@pytest.mark.long
async def test_a_session_outlives_many_leaders(autojump_clock: MockClock, tmp_path: Path) -> None:
    async with running(tmp_path, raft=CALM) as cluster:
        await cluster.leader()
        async with leases_of(cluster["n1"]).session(caller=Caller(USER), timeout=5) as session:
            for number in range(12):
                leader = await cluster.leader()
                if leader.name != "n1" and number % 2:
                    await cluster.crash(leader.name)
                    await trio.sleep(2)
                    await cluster.start(leader.name)
                else:
                    await leader.node.transfer_leadership(None, timeout=5)
                await trio.sleep(1)
                assert session.until_ms / 1000 - trio.current_time() > 5, "TERM is sent then"
            assert await exists(await cluster.leader(), session.id)


async def test_a_pending_keep_alive_is_sent_to_a_new_leader_immediately(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path, raft=CALM) as cluster:
        leader = await cluster.leader()
        host, _ = await cluster.followers()
        async with leases_of(host).session(caller=Caller(USER), timeout=5) as session:
            hold(cluster, leader, is_keep_alive)
            await trio.sleep(TTL / 2 + 0.5)
            await leader.node.transfer_leadership(None, timeout=5)
            with trio.fail_after(0.1):
                await session.next()


@pytest.mark.parametrize("reason", ["daemon stops", "connection is closed by the daemon"])
async def test_a_lease_is_not_revoked_if_the_client_still_relies_on_it(
    autojump_clock: MockClock, tmp_path: Path, reason: str
) -> None:
    stops = reason == "daemon stops"
    async with running(tmp_path, raft=CALM) as cluster:
        host = await cluster.leader()
        leases = leases_of(host)
        async with leases.session(
            caller=Caller(USER), timeout=5, has_left=lambda: stops
        ) as session:
            await trio.sleep(1)
            if stops:
                before = session.until_ms
                await leases.keep_before_stopping()
                assert (await session.next()).until_ms >= before + 1000
        await trio.sleep(TTL - 1)
        assert await exists(host, session.id)
        async with leases.session(caller=Caller(USER), timeout=5, resume=session.id) as resumed:
            assert resumed.id == session.id
            assert resumed.until_ms > session.until_ms


@pytest.mark.long
async def test_a_session_with_keep_can_be_resumed_until_it_expires(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path) as cluster:
        host = await cluster.leader()
        leases = leases_of(host)
        async with leases.session(caller=Caller(USER), timeout=5, keep=True) as session:
            pass
        async with leases.session(caller=Caller(USER), timeout=5, resume=session.id, keep=True):
            await trio.sleep(60)
            assert await exists(host, session.id)
        await trio.sleep(60)
        assert not await exists(host, session.id), "nobody has resumed it in time"


async def test_resuming_a_session_requires_a_successful_renewal(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """The lease may be about to expire."""
    async with running(tmp_path, raft=CALM) as cluster:
        await cluster.leader()
        host = cluster["n1"]
        held = await leases_of(host).grant(SESSION_TTL_MS, caller=Caller(USER), timeout=5)
        await trio.sleep(1)  # this node has it in its own state, too
        cluster.network.isolate("n1", cluster.names)
        with pytest.raises((errors.NoQuorum, errors.OutcomeUnknown)):
            async with leases_of(host).session(caller=Caller(USER), timeout=3, resume=held.id):
                pass
        cluster.network.heal()
        healed = trio.current_time()
        async with leases_of(host).session(
            caller=Caller(USER), timeout=5, resume=held.id
        ) as session:
            assert session.until_ms / 1000 >= healed + 0.9 * TTL - 0.001


async def test_only_its_user_and_root_can_use_a_lease(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path, raft=CALM) as cluster:
        host = await cluster.leader()
        leases, others = leases_of(host), leases_of((await cluster.followers())[0])
        lease = (await leases.grant(1, caller=Caller(USER), timeout=5)).id
        with pytest.raises(errors.Refused, match="belongs to another user"):
            await leases.keep_alive(lease, caller=Caller(8), timeout=5)
        with pytest.raises(errors.Refused, match="belongs to another user"):
            await leases.revoke(lease, caller=Caller(8), timeout=5)
        with pytest.raises(errors.Refused, match=f"a session on {host.name}: resume it there"):
            async with others.session(caller=Caller(USER), timeout=5, resume=lease):
                pass
        held = await others.keep_alive(lease, caller=Caller(0), timeout=5)
        assert held.ttl_ms == 7000, "no less"
        assert await others.revoke(lease, caller=Caller(USER), timeout=5)
        assert not await others.revoke(lease, caller=Caller(USER), timeout=5)
        with pytest.raises(errors.LeaseLost):
            await leases.keep_alive(lease, caller=Caller(USER), timeout=5)


async def test_a_session_is_told_why_it_was_lost(autojump_clock: MockClock, tmp_path: Path) -> None:
    async with running(tmp_path, raft=CALM) as cluster:
        host = await cluster.leader()
        leases = leases_of(host)
        async with leases.session(caller=Caller(USER), timeout=5) as session:
            assert await leases.close(session.id, "maintenance", caller=Caller(0), timeout=5)
            with pytest.raises(errors.LeaseLost, match="maintenance") as lost:
                while True:
                    await session.next()
            assert (lost.value.lease, lost.value.reason) == (session.id, "maintenance")
        await trio.sleep(0.1)
        assert await exists(host, session.id), "its client still has to stop what it does"
        async with (
            leases.session(caller=Caller(USER), timeout=5) as first,
            leases.session(caller=Caller(USER), timeout=5, resume=first.id) as second,
        ):
            with pytest.raises(errors.LeaseLost, match="another connection"):
                await first.next()
            await leases.revoke(second.id, caller=Caller(USER), timeout=5)
            with pytest.raises(errors.LeaseLost):
                await second.next()


async def test_only_root_can_close_roots_lease(autojump_clock: MockClock, tmp_path: Path) -> None:
    async with running(tmp_path) as cluster:
        leases = leases_of(await cluster.leader())
        async with leases.session(caller=Caller(0), timeout=5) as session:
            with pytest.raises(errors.NotPermitted):
                await leases.close(session.id, "for fun", caller=Caller(USER), timeout=5)
            assert await leases.close(session.id, "maintenance", caller=Caller(0), timeout=5)


async def test_all_sessions_share_one_message_a_second(
    autojump_clock: MockClock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running(tmp_path, 1) as cluster:
        host = await cluster.leader()
        leases = leases_of(host)
        asked: list[int] = []
        keep_alive = host.node.renewals.renew

        def counted(ids: tuple[int, ...], timeout: float, grace) -> Future[KeepAliveResponse]:
            asked.append(len(ids))
            return keep_alive(ids, timeout, grace=grace)

        monkeypatch.setattr(host.node.renewals, "renew", counted)
        async with trio.open_nursery() as nursery:

            async def hold_one() -> None:
                async with leases.session(caller=Caller(USER), timeout=5) as session:
                    for _ in range(3):
                        await session.next()

            for _ in range(20):
                nursery.start_soon(hold_one)
        assert asked == [20] * 3
        await until(lambda: not leases._renewer._is_running)


async def test_many_sessions_are_notified_in_batches(
    autojump_clock: MockClock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each of them wakes a task. A leader that wakes thousands at once sends no heartbeats."""
    monkeypatch.setattr(renewer, "NOTIFY_BATCH", 4)
    told: list[int] = []

    class Turns(trio.abc.Instrument):
        def before_io_wait(self, timeout: float) -> None:
            told.append(0)

    renew = ServedSession.renew

    def counted(session: ServedSession, sent: float, grace: float) -> None:
        told[-1] += 1
        renew(session, sent, grace)

    monkeypatch.setattr(ServedSession, "renew", counted)
    trio.lowlevel.add_instrument(Turns())
    async with running(tmp_path, 1) as cluster, AsyncExitStack() as stack:
        leases = leases_of(await cluster.leader())
        sessions = [
            await stack.enter_async_context(leases.session(caller=Caller(USER), timeout=5))
            for _ in range(20)
        ]
        for session in sessions:
            await session.next()
    assert sum(told) >= 20
    assert max(told) == 4


async def test_closing_the_old_connection_does_not_revoke_a_resumed_session(tmp_path: Path) -> None:
    async with running(tmp_path, 1) as cluster:
        host = await cluster.leader()
        leases = leases_of(host)
        async with AsyncExitStack() as new_connection:
            async with leases.session(caller=Caller(USER), timeout=5) as session:
                resumed = leases.session(caller=Caller(USER), timeout=5, resume=session.id)
                await new_connection.enter_async_context(resumed)
            await trio.sleep(0.5)
            assert await exists(host, session.id)

"""Sessions take turns with a lock, and last as long as a process has locked their file."""

from __future__ import annotations

import fcntl
import os
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio
from trio.testing import MockClock

from raftd import errors
from raftd.api.base.access import Caller
from raftd.api.kv.store import Store
from raftd.api.kv.watches import Watches
from raftd.api.leases.confirmation import confirm_locks
from raftd.api.leases.leases import FILE_INTERVAL, SESSION_TTL_MS, Leases
from raftd.api.leases.locks import Locks
from raftd.api.leases.session_files import SessionFiles
from raftd.api.leases.sessions import ServedSession
from raftd.scheduler.future import Future
from raftd.state_machine.kv.commands import Compare, Put, Txn
from raftd.state_machine.kv.queries import Query, Queue
from tests.raftd.api.leasing import CALM, USER, exists, leases_of
from tests.raftd.node.cluster import Host, running, until

LOCK = b"jobs/backup"


def locks_of(host: Host) -> Locks:
    store = Store(host.node)
    return Locks(host.node, store, Watches(host.node))


@asynccontextmanager
async def queueing(
    host: Host,
    resume: int | None = None,
    has_left: Callable[[], bool] = lambda: True,
    holders: int = 1,
    process: bytes = b"7 job",
) -> AsyncIterator[ServedSession]:
    """A client on this host that wants the lock."""
    leases = leases_of(host)
    async with leases.session(
        caller=Caller(USER), timeout=5, resume=resume, has_left=has_left
    ) as session:
        with locks_of(host).queue(LOCK, session, process, caller=Caller(USER), holders=holders):
            yield session


async def place(session: ServedSession) -> int:
    """How many are before it, as soon as that is known."""
    await until(lambda: session.place is not None)
    assert session.place is not None
    return session.place.before


async def test_sessions_get_a_lock_one_after_the_other(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path, raft=CALM) as cluster:
        leader = await cluster.leader()
        one, two = await cluster.followers()
        async with queueing(two) as second, queueing(one) as first:
            assert await place(first) == 1
            assert await place(second) == 0
            async with queueing(leader) as third:
                assert await place(third) == 2
                found = await locks_of(one).list(LOCK, stale=False, caller=Caller(0), timeout=5)
                assert [(each.lease, each.before) for each in found] == [
                    (second.id, 0),
                    (first.id, 1),
                    (third.id, 2),
                ]
                assert found[0].node == two.name
                assert (found[0].uid, found[0].process) == (USER, b"7 job")
            assert second.place is not None
            old = second.place.token
            await leases_of(two).revoke(second.id, caller=Caller(USER), timeout=5)
            await until(lambda: first.place is not None and first.place.before == 0)
            assert first.place is not None
            assert first.place.token > old
            for token, is_taken in ((old, False), (first.place.token, True)):
                txn = Txn((Compare(LOCK, "held", "=", token),), (Put(b"guarded", b""),))
                done = await Store(one.node).txn(txn, caller=Caller(USER), timeout=5)
                assert done.succeeded == is_taken
        await trio.sleep(0.1)
        assert await locks_of(one).list(None, stale=False, caller=Caller(0), timeout=5) == ()


async def test_a_value_that_is_a_number_allows_no_more_holders(autojump_clock, tmp_path):
    """Candidates in etcd's elections often have such values."""
    async with running(tmp_path, 1) as cluster:
        host = await cluster.leader()
        async with queueing(host, process=b"2") as first, queueing(host, process=b"3") as second:
            assert (await place(first), await place(second)) == (0, 1)
            found = await locks_of(host).list(LOCK, stale=False, caller=Caller(0), timeout=5)
            assert [(each.process, each.before) for each in found] == [(b"2", 0), (b"3", 1)]


async def test_a_lock_counts_as_held_since_the_previous_holder_released_it(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path, 1) as cluster:
        host = await cluster.leader()
        async with queueing(host) as first:
            await place(first)
            async with queueing(host) as second:
                await place(second)
                (_, before) = await locks_of(host).list(
                    LOCK, stale=False, caller=Caller(0), timeout=5
                )
                await trio.sleep(60)
                await leases_of(host).revoke(first.id, caller=Caller(USER), timeout=5)
                (after,) = await locks_of(host).list(LOCK, stale=False, caller=Caller(0), timeout=5)
                assert 60_000 <= after.since_ms - before.since_ms < 61_000


@pytest.mark.long
async def test_a_holder_keeps_its_lock_through_many_elections(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path, raft=CALM) as cluster:
        await cluster.leader()
        async with queueing(cluster["n1"]) as session:
            await place(session)
            first = session.place
            for _ in range(20):
                await (await cluster.leader()).node.transfer_leadership(None, timeout=5)
                await trio.sleep(1)
                assert session.until_ms / 1000 - trio.current_time() > 5, "TERM is sent then"
            assert session.place == first


async def test_a_session_queues_as_soon_as_there_is_a_quorum(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path, raft=CALM) as cluster:
        leader = await cluster.leader()
        host, _ = await cluster.followers()
        async with leases_of(host).session(caller=Caller(USER), timeout=5) as session:
            cluster.network.isolate(leader.name, cluster.names)
            with locks_of(host).queue(LOCK, session, b"", caller=Caller(USER)):
                assert await place(session) == 0


async def test_a_resumed_session_has_the_same_token(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path, raft=CALM) as cluster:
        host = await cluster.leader()
        async with queueing(host, has_left=lambda: False) as session:
            await place(session)
        async with queueing(host, resume=session.id) as resumed:
            await place(resumed)
            assert resumed.place == session.place


async def test_a_waiting_session_whose_lease_has_expired_never_gets_the_lock(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """The keys ahead of the session are gone too, so the node must check the session's own key."""
    async with running(tmp_path, raft=CALM) as cluster:
        await cluster.leader()
        host, _ = await cluster.followers()
        async with queueing(host) as first, queueing(host) as second:
            assert await place(second) == 1
            cluster.network.isolate(host.name, cluster.names)
            await trio.sleep(20)
            cluster.network.heal()
            with pytest.raises(errors.LeaseLost):
                while True:
                    await second.next()
            assert second.place is not None
            assert second.place.before == 1
            with pytest.raises(errors.LeaseLost):
                while True:
                    await first.next()


@pytest.mark.parametrize("is_written", [False, True])
async def test_a_holder_is_told_if_its_key_is_deleted(
    autojump_clock: MockClock, tmp_path: Path, is_written: bool
) -> None:
    """A key without its lease is no longer one for the lock."""
    async with running(tmp_path, 1) as cluster:
        host = await cluster.leader()
        async with queueing(host) as session:
            await place(session)
            key = b"%s/%x" % (LOCK, session.id)
            if is_written:
                await Store(host.node).put(key, b"by hand", caller=Caller(0), timeout=5)
            else:
                await Store(host.node).delete(key, caller=Caller(0), timeout=5)
            with trio.fail_after(60), pytest.raises(errors.LeaseLost, match="its key was deleted"):
                while True:
                    await session.next()


def with_files(host: Host) -> Leases:
    files = SessionFiles(host.directory / "sessions")
    return Leases(host.node, Store(host.node), trio.current_time, files)


async def locked_session(leases: Leases) -> tuple[int, int]:
    """The client of a session has left, and another process has inherited its lock. Returns the
    lease, and the descriptor of that process."""
    async with leases.session(caller=Caller(USER), timeout=5, with_file=True) as session:
        with leases.files.descriptors(session.id) as (first, _):
            inherited = os.dup(first)
            fcntl.flock(first, fcntl.LOCK_EX)
        await trio.sleep(0.01)  # a thread closes the node's descriptors
    return session.id, inherited


@pytest.mark.long
async def test_a_session_continues_until_its_file_is_unlocked(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path, raft=CALM) as cluster:
        host = await cluster.leader()
        lease, inherited = await locked_session(with_files(host))
        await trio.sleep(60)
        assert await exists(host, lease)
        os.close(inherited)
        await trio.sleep(FILE_INTERVAL + 0.1)
        assert not await exists(host, lease)
        assert [*(host.directory / "sessions").iterdir()] == []


async def test_a_daemon_that_was_restarted_keeps_locked_sessions_alive(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path, raft=CALM) as cluster:
        await cluster.leader()
        lease, inherited = await locked_session(with_files(cluster["n1"]))
        free, other = await locked_session(with_files(cluster["n1"]))
        await cluster.crash("n1")
        os.close(other)
        await cluster.start("n1")
        host = cluster["n1"]
        await with_files(host).resume_locked()
        await trio.sleep(SESSION_TTL_MS / 1000 * 2)
        assert await exists(host, lease)
        assert not await exists(host, free)
        os.close(inherited)
        await trio.sleep(FILE_INTERVAL + 0.1)
        assert not await exists(host, lease)


async def test_a_client_that_reconnects_keeps_its_session_without_the_file_lock(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path, 1) as cluster:
        host = await cluster.leader()
        leases = with_files(host)
        lease, inherited = await locked_session(leases)
        async with leases.session(
            caller=Caller(USER), timeout=5, resume=lease, has_left=lambda: False
        ):
            os.close(inherited)
            await trio.sleep(60)
            assert await exists(host, lease), "the client is connected"
        await trio.sleep(FILE_INTERVAL + 0.1)
        assert not await exists(host, lease)


class LateWatches(Watches):
    """Its first look at the queue finds what there was before others have left."""

    def __init__(self, host: Host, leave: Callable[[], Awaitable[object]]) -> None:
        super().__init__(host.node)
        self._leave = leave
        self._is_late = True

    async def read(self, query: Query, *reader) -> Any:
        found = await super().read(query, *reader)
        if isinstance(query, Queue) and len(found.claims) == 2 and self._is_late:
            self._is_late = False
            await self._leave()
        return found


async def test_no_change_is_missed_between_reading_the_queue_and_watching_it(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path, 1) as cluster:
        host = await cluster.leader()
        async with (
            queueing(host) as first,
            leases_of(host).session(caller=Caller(USER), timeout=5) as second,
        ):
            await place(first)
            leave = partial(leases_of(host).revoke, first.id, caller=Caller(USER), timeout=5)
            with Locks(host.node, Store(host.node), LateWatches(host, leave)).queue(
                LOCK, second, b"", caller=Caller(USER)
            ):
                await until(lambda: second.place is not None and second.place.before == 0)


async def test_a_holder_keeps_its_lock_while_its_node_cannot_read(
    autojump_clock: MockClock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running(tmp_path, 1) as cluster:
        host = await cluster.leader()
        async with queueing(host) as session:
            await place(session)
            busy = Future[bytes].failed(errors.Busy("too many reads"))
            with monkeypatch.context() as patch:
                patch.setattr(host.node, "read", lambda *_, **__: busy)
                await trio.sleep(30)
            for _ in range(10):
                await session.next()


async def test_a_lock_can_allow_several_holders(autojump_clock: MockClock, tmp_path: Path) -> None:
    async with running(tmp_path, 1) as cluster:
        host = await cluster.leader()
        tokens = []
        async with AsyncExitStack() as stack:
            for before in (0, 0, 1, 2):
                session = await stack.enter_async_context(queueing(host, holders=2))
                assert await place(session) == before
                assert session.place is not None
                tokens.append(session.place.token)
            found = await locks_of(host).list(LOCK, stale=False, caller=Caller(0), timeout=5)
            assert [each.before for each in found] == [0, 0, 1, 2]
            assert {each.process for each in found} == {b"7 job"}
            for token, is_held in zip((*tokens, 1), (True, True, False, False, False), strict=True):
                txn = Txn((Compare(LOCK, "held", "=", token),), ())
                assert (
                    await Store(host.node).txn(txn, caller=Caller(USER), timeout=5)
                ).succeeded == is_held
            async with queueing(host, holders=9) as other:
                with pytest.raises(errors.LeaseLost, match="other clients allow 2 holders"):
                    while True:
                        await other.next()
                assert other.place is None


async def test_a_lock_is_confirmed_only_for_its_holder_and_only_to_administrators(
    autojump_clock, tmp_path
):
    async with running(tmp_path, raft=CALM) as cluster:
        host = await cluster.leader()
        leases = leases_of(host)
        confirm = partial(confirm_locks, leases, locks_of(host), caller=Caller(0), timeout=5)
        ordinary = await leases.grant(15_000, caller=Caller(USER), timeout=5)
        async with queueing(host) as holder, queueing(host) as waiter:
            assert (await place(holder), await place(waiter)) == (0, 1)
            token, until_ms = holder.place.token, holder.until_ms
            await trio.sleep(0.5)
            assert (await confirm(holder.id, [LOCK], token)).until_ms > until_ms
            with pytest.raises(errors.LeaseLost):
                await confirm(waiter.id, [LOCK], waiter.place.token)
            with pytest.raises(errors.NotPermitted):
                await confirm(holder.id, [LOCK], token, caller=Caller(USER))
            with pytest.raises(errors.Invalid, match="not direct"):
                await confirm(ordinary.id, [LOCK], token)
            with pytest.raises(errors.Invalid, match="units"):
                await confirm(holder.id, [], token)

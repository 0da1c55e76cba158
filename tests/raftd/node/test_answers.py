"""A client learns what became of its write, even if its node never applies the entry."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from errno import ENOSPC
from functools import partial
from pathlib import Path

import msgspec
import pytest
import trio
from trio.testing import MockClock

from raftd.api.base.access import Caller
from raftd.api.kv.store import Store
from raftd.errors import Busy, OutcomeUnknown
from raftd.node.requests import reads
from raftd.state_machine.kv.commands import Changed, Get, Put, Trim, Txn
from raftd.state_machine.kv.outcome import Outcome
from raftd.storage.disk import DiskFull
from raftd.transport.transport import Unreachable
from tests.raftd.node.cluster import Cluster, Host, running, until
from tests.raftd.node.faults import on_answers
from tests.raftd.node.lagging import SMALL, grow

pytestmark = pytest.mark.long

small_logs = partial(running, raft=SMALL, segment_bytes=8192, snapshot_log_bytes=32_768)
PATIENT = 1000
SWAP = Txn((), (Get(b"a"), Put(b"a", b"new")))


@asynccontextmanager
async def hidden(cluster: Cluster, *, trimmed: bool = False) -> AsyncIterator[Host]:
    """What is written through the host in this context is done. But the answer is lost, the leader
    is restarted, and the host gets a snapshot instead of the entry."""
    old = await cluster.leader()
    host, other = await cluster.followers()
    before = old.node.applied_index

    async def cut_off() -> None:
        cluster.network.isolate(host.name, cluster.names)
        raise Unreachable("the connection broke", sent=True)

    on_answers(cluster, old, cut_off)
    yield host
    await until(lambda: other.node.applied_index > before)
    await cluster.crash(old.name)
    await cluster.start(old.name)
    if trimmed:
        await Store(other.node).change(Trim(before + 1), caller=Caller(0), timeout=PATIENT)
    await outgrow(cluster, host)
    assert host.node.applied_index <= before
    cluster.network.heal()


async def outgrow(cluster: Cluster, host: Host) -> None:
    """The others write until `host`, which is cut off, needs a snapshot."""
    leader = await cluster.leader(among=[name for name in cluster.names if name != host.name])
    await grow(leader, 200)
    await until(lambda: leader.disk.first_index > 50)


async def versions(host: Host) -> int:
    item = await Store(host.node).get(b"a", caller=Caller(0), timeout=PATIENT)
    return item.version if item else 0


# ---- a snapshot replaces the entry


async def test_the_snapshot_has_the_results(autojump_clock: MockClock, tmp_path: Path) -> None:
    async with small_logs(tmp_path) as cluster:
        async with hidden(cluster) as host:
            puts = [
                Store(host.node).put(b"a", b"", caller=Caller(0), timeout=PATIENT) for _ in range(2)
            ]
        assert [await put for put in puts] == [Changed(3, False), Changed(4, True)]
        assert await versions(host) == 2


async def test_a_write_that_is_not_in_the_snapshot_is_done_afterwards(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with small_logs(tmp_path) as cluster:
        old = await cluster.leader()
        cluster.network.isolate(old.name, cluster.names)
        put = Store(old.node).put(b"a", b"", caller=Caller(0), timeout=PATIENT)
        await outgrow(cluster, old)
        cluster.network.heal()
        assert (await put).revision > 200
        assert await versions(old) == 1


async def test_a_write_that_comes_after_the_snapshot_is_not_sent_again(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """The snapshot is of the write's own term, so it does not decide about the write."""
    async with small_logs(tmp_path) as cluster:
        leader = await cluster.leader()
        host, _ = await cluster.followers()
        cluster.network.isolate(host.name, cluster.names)
        await outgrow(cluster, host)
        on_answers(cluster, leader, trio.sleep_forever)
        async with host.node.core.machine_lock:
            cluster.network.heal()
            await until(lambda: host.node.core.state.log.base_index > 0)
            put = Store(host.node).put(b"a", b"", caller=Caller(0), timeout=PATIENT)
            await until(lambda: bool(leader.store.answers(host.name)))
        await put
        await host.put("b", "", PATIENT)
        assert await versions(host) == 1


async def test_a_write_is_done_once_although_the_snapshot_takes_two_attempts(
    autojump_clock: MockClock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The disk is full right after the state was replaced."""
    failures = [DiskFull("write", tmp_path, ENOSPC)]

    def raise_format(of_snapshot: int = 0) -> None:
        if failures and not of_snapshot:
            raise failures.pop()

    async with small_logs(tmp_path) as cluster:
        await until(lambda: all(host.node.feature_level for host in cluster.hosts.values()))
        async with hidden(cluster) as host:
            monkeypatch.setattr(host.disk, "raise_format", raise_format)
            put = Store(host.node).put(b"a", b"", caller=Caller(0), timeout=PATIENT)
        await until(lambda: not failures)
        await (await cluster.leader()).put("b", "")
        assert not (await put).existed
        assert await versions(host) == 1


# ---- what a transaction has read


async def test_what_a_transaction_has_read_is_in_the_history(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with small_logs(tmp_path) as cluster:
        await (await cluster.leader()).put("a", "old")
        async with hidden(cluster) as host:
            swap = Store(host.node).txn(SWAP, caller=Caller(0), timeout=PATIENT)
        assert (await swap).results[0].items[0].value == b"old"


async def test_revision_and_success_are_known_although_the_history_was_trimmed(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with small_logs(tmp_path) as cluster:
        async with hidden(cluster, trimmed=True) as host:
            swap = Store(host.node).txn(SWAP, caller=Caller(0), timeout=PATIENT)
        assert await swap == Outcome(3, (), (), "the history before revision 3 was trimmed")
        assert await versions(host) == 1


async def test_a_transaction_that_has_changed_nothing_can_be_tried_again(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with small_logs(tmp_path) as cluster:
        async with hidden(cluster, trimmed=True) as host:
            read = Store(host.node).txn(Txn((), (Get(b"a"),)), caller=Caller(0), timeout=PATIENT)
        with pytest.raises(Busy, match="try again"):
            await read


async def test_a_transaction_waits_for_a_busy_node_until_its_timeout(
    autojump_clock: MockClock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running(tmp_path) as cluster:
        store = Store((await cluster.leader()).node)
        with monkeypatch.context() as busy:
            busy.setattr(reads, "MAX_WAITING", 0)
            hasty, patient = (
                store.txn(SWAP, caller=Caller(0), timeout=each) for each in (5, PATIENT)
            )
            with pytest.raises(OutcomeUnknown, match="at revision 3, but the call timed out"):
                await hasty
        assert (await patient).results[0].items[0].modified == 3


async def test_a_transaction_does_not_read_from_a_state_before_it(
    autojump_clock: MockClock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """`raftctl reseed` can put an older state in place while the read waits for a thread."""
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        await leader.put("a", "old")

        def read_once(query: bytes) -> bytes:
            monkeypatch.undo()
            with closing(leader.store.scratch()) as older:
                return older.read_now(query)

        monkeypatch.setattr(leader.store, "read_now", read_once)
        monkeypatch.setattr(leader.store, "read", read_once)
        swap = await Store(leader.node).txn(SWAP, caller=Caller(0), timeout=PATIENT)
        assert [item.value for item in swap.results[0].items] == [b"old"]


# ---- how much is kept


async def test_only_the_last_result_is_kept_for_a_follower_that_applies_nothing(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        host, _ = await cluster.followers()
        async with host.node.core.machine_lock:
            for _ in range(50):
                await host.put("a", "1")
        assert len(leader.store.answers(host.name)) == 1


async def test_a_leader_that_applies_nothing_rejects_writes_beyond_its_byte_limit(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """Its writes are committed, so the others have to keep their results."""
    settings = msgspec.structs.replace(SMALL, max_uncommitted_bytes=10_000)
    async with running(tmp_path, raft=settings) as cluster:
        leader = await cluster.leader()
        follower, _ = await cluster.followers()
        puts = []
        async with leader.node.core.machine_lock:
            for _ in range(50):
                puts.append(
                    Store(leader.node).put(b"a", bytes(1000), caller=Caller(0), timeout=PATIENT)
                )
                await trio.sleep(0.1)
        assert len(follower.store.answers(leader.name)) == 10
        with pytest.raises(Busy, match="earlier writes are waiting"):
            await puts[10]
        await puts[9]
        assert await leader.put("a", "") == Changed(13, True)

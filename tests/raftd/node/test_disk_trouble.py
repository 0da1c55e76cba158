"""What a cluster does when a disk is full, stalls, or fails."""

from __future__ import annotations

import shutil
import sqlite3
from collections.abc import Sequence
from contextlib import closing
from errno import EDQUOT, EIO, EMFILE, ENFILE, ENOSPC
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from raftd.errors import Refused
from raftd.node.applying import restoring
from raftd.node.peers.exchange import REFUSAL_DELAY
from raftd.raft.messages import AppendEntriesRequest
from raftd.raft.state import Role, Settings
from raftd.state_machine.errors import StateError
from raftd.state_machine.sqlite import SqliteState
from raftd.state_machine.state_machine import Committed
from raftd.storage.disk import DiskFull, StorageFailed
from raftd.wire.client_messages import FailedResponse
from tests.raftd.node.cluster import running, until
from tests.raftd.node.faults import failing
from tests.raftd.node.lagging import caught_up, grow, without_n3
from tests.support.scarce_files import none_left

pytestmark = pytest.mark.long


async def test_a_leader_with_a_full_disk_gives_up_leadership_and_comes_back(
    autojump_clock: MockClock,
    tmp_path: Path,
) -> None:
    """pitfall 37, 66, 67: nothing is acknowledged or applied that was not saved."""
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        await leader.put("a", "1")
        mend = failing(leader, DiskFull("write", tmp_path, ENOSPC))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(leader.put, "b", "2", 60)
            await until(lambda: leader.role is not Role.LEADER)
            new = await cluster.leader(among=[n for n in cluster.names if n != leader.name])
            status = await new.node.status(timeout=1)
            problem = next(each.problem for each in status.members if each.name == leader.name)
            assert problem is not None
            assert "disk full" in problem
            assert status.writable
            assert status.failures_tolerated == 0
            await new.put("c", "3")
            await trio.sleep(10)
            assert leader.node.makes_progress, "a full disk is no reason for the watchdog"
            mend()
        last = new.node.core.state.log.last_index
        await until(lambda: leader.node.applier.applied_index >= last)
        assert leader.node.core.health.problem is None
        assert await leader.get("c") == "3"
        assert await leader.node.transfer_leadership(leader.name, timeout=5) == leader.name


async def test_a_stalled_disk_costs_leadership(autojump_clock: MockClock, tmp_path: Path) -> None:
    """pitfall 78: within twice the longest election timeout, and it comes back."""
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        await leader.put("a", "1")
        leader.stalled = trio.Event()
        began = trio.current_time()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(leader.put, "b", "2", 60)
            await until(lambda: leader.role is not Role.LEADER)
            assert trio.current_time() - began < 2 * 2.0
            assert "stalled" in (leader.node.core.health.problem or "")
            new = await cluster.leader(among=[n for n in cluster.names if n != leader.name])
            await new.put("c", "3")
            leader.stalled.set()
        await until(lambda: leader.node.core.health.problem is None)
        assert await leader.get("c") == "3"


async def test_a_hanging_save_or_a_stuck_loop_counts_as_no_progress_for_the_watchdog(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """An idle node counts as making progress."""
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        await leader.put("a", "1")
        assert leader.node.makes_progress
        await trio.sleep(100)
        assert leader.node.makes_progress, "an idle node is no dead node"
        leader.stalled = trio.Event()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(leader.put, "b", "2", 60)
            await until(lambda: not leader.node.makes_progress)
            leader.stalled.set()
        await until(lambda: leader.node.makes_progress)
        leader.node._loop._deadline = trio.current_time() - 100
        assert not leader.node.makes_progress


async def test_a_node_exits_if_a_save_fails(autojump_clock: MockClock, tmp_path: Path) -> None:
    """pitfall 36, 65: never acknowledged, never tried again."""
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        tries: list[Sequence[object]] = []

        def fail(*args: object) -> None:
            tries.append(args)
            raise StorageFailed("write to", tmp_path, EIO)

        leader.disk.save = fail  # type: ignore[method-assign, assignment]
        with trio.move_on_after(3):
            await leader.put("a", "1")
            pytest.fail("acknowledged what was not saved")
        assert len(tries) == 1
        assert isinstance(leader.error, BaseExceptionGroup)
        assert leader.error.subgroup(StorageFailed) is not None
        leader = await cluster.leader(among=[n for n in cluster.names if n != leader.name])
        await leader.put("b", "2")


async def test_a_leader_exits_if_its_log_cannot_be_read_and_harms_no_follower(
    autojump_clock: MockClock,
    tmp_path: Path,
) -> None:
    """pitfall 34"""
    small = Settings(tail_bytes=2000, max_append_bytes=1000)
    async with running(tmp_path, raft=small) as cluster:
        leader = await cluster.leader()
        late = next(name for name in cluster.names if name != leader.name)
        await leader.put("first", "1")
        await until(lambda: cluster[late].node.applier.applied_index >= 2)
        await cluster.crash(late)
        for number in range(100):
            await leader.put(f"k{number}", "v" * 50)
        failing(leader, StorageFailed("read from", tmp_path, EIO), "read")
        await cluster.start(late)
        await until(lambda: leader.name not in cluster.network.handlers)
        assert cluster[late].node.core.state.log.last_index >= 2
        assert await cluster[late].get("k99", timeout=60) == "v" * 50


@pytest.mark.parametrize("number", [ENOSPC, EMFILE, ENFILE])
async def test_a_state_machine_without_space_or_files_is_waited_for(
    autojump_clock: MockClock, tmp_path: Path, number: int
) -> None:
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        good = leader.store.apply

        def full(batch: object, context: object = None) -> list[bytes]:
            raise StateError(number, "none left", "kv.db")

        leader.store.apply = full  # type: ignore[method-assign]
        async with trio.open_nursery() as nursery:
            nursery.start_soon(leader.put, "b", "2", 60)
            await until(lambda: leader.role is not Role.LEADER)
            assert leader.node.core.health.problem == "none left: kv.db"
            leader.store.apply = good  # type: ignore[method-assign]
        assert await leader.get("b") == "2"


async def test_a_state_that_somebody_has_locked_is_waited_for(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """Somebody's sqlite3 in the middle of a transaction."""
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        await leader.put("a", "1")
        await until(lambda: not leader.store.wants_flush)
        other = sqlite3.connect(leader.directory / "state" / "kv.db", isolation_level=None)
        other.execute("BEGIN IMMEDIATE")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(leader.put, "b", "2", 60)
            await until(lambda: leader.role is not Role.LEADER)
            assert "another process has locked the state: " in (
                leader.node.core.health.problem or ""
            )
            await trio.sleep(20)
            other.close()
        await until(lambda: leader.node.core.health.problem is None)
        assert await leader.get("b") == "2"


def test_a_state_is_replaced_although_file_descriptors_run_out(tmp_path: Path) -> None:
    with closing(SqliteState(tmp_path / "state")) as store:
        store.apply([Committed(1, 1, 0, None)])
        store.snapshot(tmp_path / "snapshot")
        with none_left():
            restoring.restore(store, tmp_path / "snapshot", 1)
            store.apply([Committed(2, 1, 0, None)])


@pytest.mark.parametrize("number", [ENOSPC, EDQUOT])
async def test_a_received_snapshot_without_space_for_the_state_is_waited_for(
    autojump_clock: MockClock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, number: int
) -> None:
    """The snapshot itself was the last that fitted."""
    async with without_n3(tmp_path) as cluster:
        leader = await cluster.leader(among=["n1", "n2"])
        await grow(leader, 300)
        await until(lambda: leader.node.core.state.log.first_index > 20)
        tries = 0

        def full(source: Path, target: Path) -> None:
            nonlocal tries
            tries += 1
            raise OSError(number, "no space", str(source))

        with monkeypatch.context() as patch:
            patch.setattr(shutil, "copyfile", full)
            await cluster.start("n3")
            await until(lambda: tries > 3)
            assert "disk full" in (cluster["n3"].node.core.health.problem or "")
        await caught_up(cluster, leader, "n3")
        assert cluster["n3"].node.core.health.problem is None
        assert await cluster["n3"].get("k299") == "v" * 500


async def test_a_node_exits_if_a_received_snapshot_cannot_be_copied(
    autojump_clock: MockClock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with without_n3(tmp_path) as cluster:
        leader = await cluster.leader(among=["n1", "n2"])
        await grow(leader, 300)
        await until(lambda: leader.node.core.state.log.first_index > 20)

        def fail(source: Path, target: Path) -> None:
            raise OSError(EIO, "broken", str(source))

        monkeypatch.setattr(shutil, "copyfile", fail)
        await cluster.start("n3")
        await until(lambda: cluster["n3"].error is not None)
        assert isinstance(cluster["n3"].error, BaseExceptionGroup)
        assert cluster["n3"].error.subgroup(StorageFailed) is not None


async def test_a_node_exits_if_its_disk_fails_during_a_snapshot(
    autojump_clock: MockClock, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """The caller that requested the snapshot gets the reason."""
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        await leader.put("a", "1")
        failing(leader, StorageFailed("fsync", tmp_path, EIO), "adopt_snapshot")
        with pytest.raises(Refused, match="cannot take a snapshot: cannot fsync"):
            await leader.node.take_snapshot()
        await until(lambda: leader.error is not None)
        assert isinstance(leader.error, BaseExceptionGroup)
        assert leader.error.subgroup(StorageFailed) is not None
        assert not [each for each in caplog.records if each.exc_info]


async def test_a_node_without_space_refuses_entries_instead_of_being_silent(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """After silence, the leader waits longer and longer, even when there is space again."""
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        await leader.put("a", "1")
        follower, _ = await cluster.followers()
        follower.node.core.health.set_state_problem("disk full: kv.db", "disk-full")
        state = leader.node.core.state
        entry = state.log.entry(state.log.last_index)
        assert entry is not None
        before = entry.index - 1
        request = AppendEntriesRequest(
            state.current_term, before, entry.term, before, request_id=10**6, entries=(entry,)
        )
        began = trio.current_time()
        answer = await leader.node.peers.call(follower.name, request, 600)
        assert answer == FailedResponse("busy", "disk full: kv.db")
        assert trio.current_time() - began >= REFUSAL_DELAY, "the leader would send it at once"


async def test_while_space_is_short_a_snapshot_frees_the_log(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """Otherwise raftd's own log would keep the disk full."""
    async with running(tmp_path, 1, log_tail_bytes=1 << 30) as cluster:
        host = await cluster.leader()
        await grow(host, 300)
        assert len(host.disk.segments()) > 1
        host.disk._wal._supply.is_short = True
        await host.put("a", "1")
        await until(lambda: len(host.disk.segments()) == 1)
        assert await host.get("k299") == "v" * 500

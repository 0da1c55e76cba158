"""Races between applying entries and installing a snapshot."""

from __future__ import annotations

import shutil
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio
import trio.testing
from trio.testing import MockClock

from raftd.errors import Busy
from raftd.node.applying.applier import Applier
from raftd.node.applying.upkeep import Upkeep
from raftd.raft.log import EntryType, Log
from raftd.state_machine.state_machine import Committed
from raftd.wire import record
from tests.raftd.node.cluster import Held, running, until
from tests.raftd.node.core import core
from tests.raftd.node.lagging import SMALL, caught_up, grow, left_behind
from tests.raftd.scheduler.virtual import VirtualScheduler


class Restored:
    """A state machine that has what a snapshot brought. `applied`: the entries, all told."""

    last_applied = last_session_index = 0
    context = b""
    wants_flush = False

    def __init__(self) -> None:
        self.applied: list[int] = []

    def apply(self, batch: Sequence[Committed], context: object = None) -> list[bytes]:
        indexes = [each.index for each in batch]
        self.applied += indexes
        return [b"%d" % index for index in indexes]

    def answers(self, node):
        return {}

    def format_of(self, path: Path) -> int:
        return 1

    def restore(self, path: Path) -> None:
        self.last_applied = 5


@asynccontextmanager
async def applying(*, in_place: bool) -> AsyncIterator[tuple[Applier, Restored]]:
    """An applier that may apply nine entries."""
    log = Log()
    records = [record.encode(index, 1, EntryType.NO_OP, b"", 0) for index in range(1, 10)]
    log.append(*record.decode_all(b"".join(records)))
    machine = Restored()
    async with VirtualScheduler().open() as scheduler:
        disk = SimpleNamespace(raise_format=lambda _: None)
        given = core(
            scheduler, state=SimpleNamespace(log=log, name="a"), disk=disk, machine=machine
        )
        if not in_place:
            given.health.save_began = trio.current_time() - 1
        yield Applier(given, Upkeep(given)), machine


@pytest.mark.parametrize("in_place", [True, False])
async def test_nothing_is_applied_until_an_expected_snapshot_is_there(in_place: bool) -> None:
    """The snapshot replaces both the state and the log that would be applied. pitfall 54"""
    async with applying(in_place=in_place) as (applier, machine):
        applier.expect_snapshot(5)
        applier.advance(5)
        await trio.testing.wait_all_tasks_blocked()
        assert machine.applied == []
        await applier.restore(Path("snapshot"), 5)
        applier.advance(7)
        await trio.testing.wait_all_tasks_blocked()
        assert machine.applied == [6, 7]


async def test_a_task_that_waits_for_the_lock_applies_nothing_once_a_snapshot_is_expected() -> None:
    async with applying(in_place=False) as (applier, machine):
        async with applier._core.machine_lock:
            applier.advance(5)
            await trio.testing.wait_all_tasks_blocked()
            applier.expect_snapshot(5)
        await trio.testing.wait_all_tasks_blocked()
        assert machine.applied == []


@pytest.mark.parametrize(("applied", "told"), [(4, 1), (5, 0)])
async def test_listeners_are_told_if_a_snapshot_skips_unapplied_entries(
    applied: int, told: int
) -> None:
    """Otherwise they would wait forever for the results of those entries. pitfall 88"""
    async with applying(in_place=True) as (applier, _):
        calls = []
        applier.on_skipped.append(calls.append)
        applier.advance(applied)
        applier.expect_snapshot(5)
        await applier.restore(Path("snapshot"), 5)
        assert len(calls) == told


async def test_nothing_is_applied_that_a_snapshot_has_overtaken() -> None:
    """The task that applies waits for its turn while a snapshot replaces the state."""
    async with applying(in_place=True) as (applier, machine), trio.open_nursery() as nursery:
        nursery.start_soon(applier.restore, Path("snapshot"), 5)
        while applier._core.machine_lock.value:
            await trio.lowlevel.checkpoint()
        applier.advance(5)
        await trio.testing.wait_all_tasks_blocked(0.01)
        assert applier.applied_index == 5
        assert machine.applied == []


async def test_a_read_that_times_out_on_unapplied_entries_reports_both_indexes(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """After a start there may be much to apply; the leader is not to blame."""
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        await leader.put("a", "1")
        follower = (await cluster.followers())[0]
        await until(lambda: follower.node.applier.applied_index == 3)
        async with follower.node.core.machine_lock:
            await leader.put("a", "2")
            with pytest.raises(Busy, match="has applied entry 3, and needs 4"):
                await follower.get("a", timeout=2)
        assert await follower.get("a") == "2"


@pytest.mark.long
async def test_a_node_catches_up_if_a_snapshot_replaces_the_log_that_it_is_reading(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """The snapshot arrives while a slow disk reads the entries that are to be applied."""
    async with running(
        tmp_path, raft=SMALL, segment_bytes=8192, snapshot_log_bytes=32_768
    ) as cluster:
        leader = await cluster.leader()
        slow = (await cluster.followers())[0]
        await grow(leader, 40)
        await caught_up(cluster, leader, slow.name)
        await cluster.crash(slow.name)
        shutil.rmtree(slow.directory / "state")
        held = Held(slow, "read")
        await cluster.start(slow.name)
        await held.reached.wait()
        leader = await left_behind(cluster, slow.name)
        cluster.network.heal()
        await until(lambda: slow.disk.first_index > 50)
        held.release()
        await caught_up(cluster, leader, slow.name)
        assert slow.error is None
        assert await slow.get("k7") == "v" * 500

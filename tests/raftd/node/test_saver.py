"""The saver: what one save takes together, and in which order."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any

import trio
import trio.testing

from raftd.node.saver import Saver
from raftd.raft.configuration import Configuration
from raftd.raft.log import Entry
from raftd.raft.persistent import HardState, SnapshotMetadata
from raftd.raft.update import Update
from tests.raftd.node.core import core
from tests.raftd.raft.durable import log_of
from tests.raftd.scheduler.virtual import VirtualScheduler

SNAPSHOT = SnapshotMetadata(9, 2, Configuration(("n1",)))


def update(
    entries: Sequence[Entry] = (),
    *,
    term: int | None = None,
    snapshot: SnapshotMetadata | None = None,
) -> Update:
    hard_state = None if term is None else HardState(term)
    return Update((), hard_state, snapshot, tuple(entries), (), 0, (), (), (), 0.0, (), 0)


class Writes:
    """A disk whose saves end one by one. `done`: what has begun, and what is durable."""

    def __init__(self) -> None:
        self.done: list[object] = []
        self._running: list[trio.Event] = []

    async def save(self, _: Any, hard_state: HardState | None, entries: list[Entry]) -> None:
        term = None if hard_state is None else hard_state.current_term
        self.done.append((term, [(entry.index, entry.term) for entry in entries]))
        self._running.append(trio.Event())
        await self._running[-1].wait()

    async def install(self, snapshot: SnapshotMetadata) -> None:
        await trio.lowlevel.checkpoint()
        self.done.append(snapshot)

    async def end_all(self) -> None:
        """Until nothing is left to save."""
        while self._running:
            self._running.pop(0).set()
            await trio.testing.wait_all_tasks_blocked()


@asynccontextmanager
async def saving() -> AsyncIterator[tuple[Saver, Writes]]:
    """A saver that is in the middle of its first save."""
    writes = Writes()
    disk = SimpleNamespace(save=None, spare_wanted=False)
    snapshots: Any = SimpleNamespace(install=writes.install)
    async with VirtualScheduler(writes.save).open() as scheduler:
        saver = Saver(core(scheduler, disk=disk), snapshots)
        saver.save(update(log_of([1]), term=1), writes.done.append)
        await trio.testing.wait_all_tasks_blocked()
        assert writes.done == [(1, [(1, 1)])]
        yield saver, writes


async def test_updates_that_arrive_during_a_save_share_the_next_save() -> None:
    """Entries that a later update replaces are not written, so the saved log has no gaps and no
    index twice. pitfall 31"""
    async with saving() as (saver, writes):
        updates = [
            update(log_of([1, 1, 1], 2)),
            update(term=2),
            update(log_of([2, 2], 3), term=3),
            update(log_of([3], 4)),
        ]
        for each in updates:
            saver.save(each, writes.done.append)
        await writes.end_all()
        assert writes.done[2:] == [(3, [(2, 1), (3, 2), (4, 3)]), *updates]


async def test_a_snapshot_is_installed_between_the_saves_of_earlier_and_later_entries() -> None:
    """The log restarts after the snapshot, so the entries before and after it cannot share a
    save."""
    async with saving() as (saver, writes):
        before = update(log_of([1, 1], 2))
        with_it = update(log_of([2], 10), term=2, snapshot=SNAPSHOT)
        behind = update(log_of([2], 11))
        for each in (before, with_it, behind):
            saver.save(each, writes.done.append)
        await writes.end_all()
        assert writes.done[2:] == [
            (None, [(2, 1), (3, 1)]),
            before,
            (2, []),
            SNAPSHOT,
            (None, [(10, 2), (11, 2)]),
            with_it,
            behind,
        ]

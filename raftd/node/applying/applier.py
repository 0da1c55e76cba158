"""Applies committed entries to the state machine, in order: `Applier.advance`.

`Applier.on_applied` reports the results. Short batches are applied in the event loop, because
starting a thread would take longer. Others, and commands that turn out to be slow, are applied in
a thread. While direct leases exist, a thread applies everything: see `Applier.has_sessions`.

Threads add latency, but a separate process for renewals would not be enough: a blocked node also
sends no heartbeats and expires no leases.
"""

from __future__ import annotations

import heapq
import logging
from collections.abc import Awaitable, Callable, Mapping, Sequence
from errno import EIO
from functools import partial
from pathlib import Path
from typing import TypeVar

import trio

from raftd.node.applying import restoring
from raftd.node.applying.restoring import FULL, TRANSIENT_ERRORS
from raftd.node.applying.upkeep import Upkeep
from raftd.node.core import Core
from raftd.raft.log import Entry, EntryType
from raftd.scheduler.future import Future
from raftd.state_machine import features, formats
from raftd.state_machine.pace import Pace
from raftd.state_machine.replay import apply_entries
from raftd.state_machine.state_hash import Diverged, context_of, marks_tables
from raftd.state_machine.state_machine import StateLost
from raftd.storage.disk import DirectoryMismatch, DiskFull, NotInLog, StorageFailed
from raftd.wire import record

log = logging.getLogger("raftd.node")

T = TypeVar("T")
_FEATURES = EntryType.FEATURES
BATCH_BYTES = 256 << 10
MAX_IN_PLACE = 256
"""The most entries that are applied in the event loop at a time: a millisecond or two of work."""
FLUSH_INTERVAL = 0.1
"""The minimum seconds between two flushes of the state, unless a reader needs one."""
RETRY_INTERVAL = 1.0
"""Seconds between two attempts while the disk is full."""


class Applier:
    """Applies entries. Only this class calls the state machine's `apply` and `restore`."""

    def __init__(self, core: Core, upkeep: Upkeep) -> None:
        self._core = core
        self._raft = core.raft
        self._log = core.state.log
        self._machine = core.machine
        self._health = core.health
        self._in_thread = core.scheduler.in_thread
        self._upkeep = upkeep
        self._pace = Pace(core.machine)
        self._target = self.applied_index = core.machine.last_applied
        self.restores = 0
        """The number of attempts to restore a snapshot, including unfinished ones."""
        self._works = False
        """Whether a task is applying entries."""
        self._is_in_thread = False
        """Whether a thread is applying a short batch."""
        self._from_disk: list[Entry] = []
        """The committed entries last read from disk. Applying them can take many steps."""
        self._snapshot_index = 0
        """The index of a snapshot that is replacing the state. Nothing is applied until it has."""
        self.on_applied: list[Callable[[Sequence[Entry], Sequence[bytes]], None]] = []
        """Called with entries that were applied, and with their results."""
        self.on_skipped: list[Callable[[Mapping[bytes, bytes]], None]] = []
        """Called when a snapshot has replaced entries that were not applied here, with the results
        of this node's commands."""
        self._readers: list[tuple[int, int, Future[None]]] = []
        """A heap of (index, sequence number, future) for the callers of `when_applied`."""
        self._reader_count = 0
        self._flushes = False
        self.no_sessions_at = 0
        """The index at which the `Voter` last found no direct lease, or -1 while there is one."""
        self._loaded_index = 0
        """The index of the state as it was opened or restored, if it can have direct leases."""
        self._note_loaded_state()

    def advance(self, commit_index: int) -> None:
        """Apply the entries up to `commit_index`, which are committed and saved on this node."""
        if commit_index > self._target:
            self._target = commit_index
            self._proceed()

    @property
    def has_sessions(self) -> bool:
        """Whether direct leases exist, or may exist. The event loop must then stay out of SQLite
        and all files: any access can hang, and would interrupt the renewals."""
        known = self.no_sessions_at
        if known > self._machine.last_applied:
            return True  # reseeding has restored an older state
        return known < self._loaded_index or known < self._machine.last_session_index

    def _note_loaded_state(self) -> None:
        if context_of(self._machine).level >= features.RELEASE_0_4:
            self._loaded_index = self.applied_index

    @property
    def may_use_machine(self) -> bool:
        """Whether the state machine can be used in the event loop now, without blocking it."""
        return self._is_free and not self.has_sessions

    @property
    def _is_free(self) -> bool:
        return self._core.machine_lock.value > 0 and self._is_quick and not self._is_replaced

    @property
    def _is_quick(self) -> bool:
        return self._health.state_problem is None and self._health.is_quick

    # ---- short batches, without a task

    def _proceed(self) -> None:
        if not self._is_in_thread and not self._apply_directly():
            self._work()

    def _apply_directly(self) -> bool:
        """Apply all pending entries, or pass them to a thread, if they are few and ordinary.
        Returns False if the task has to continue."""
        count = self._target - self.applied_index
        if count > MAX_IN_PLACE or self._health.wrong_state or not self._is_free:
            return False
        entries = self._log.slice(self.applied_index + 1, BATCH_BYTES)
        if entries is None or len(entries) < count:
            return False
        if entries[0].type is _FEATURES or marks_tables(entries[0]):
            return False
        if self.has_sessions:
            self._core.machine_lock.acquire_nowait()
            self._is_in_thread = True
            work = self._in_thread(self._try_to_apply, entries[:count])
            work.when_done(partial(self._applied_in_thread, entries))
            return True
        results = self._try_to_apply(entries[:count])
        self._applied(entries[: len(results)], results)
        return len(results) == count

    def _try_to_apply(self, entries: Sequence[Entry]) -> list[bytes]:
        try:
            return self._pace.apply(entries)
        except (OSError, Diverged, features.NotSupported):
            return []  # the task retries, and handles the error

    def _applied_in_thread(self, entries: Sequence[Entry], work: Future[list[bytes]]) -> None:
        results = work.result()
        self._applied(entries[: len(results)], results)
        self._is_in_thread = False
        self._core.machine_lock.release()
        self._raft.changed()
        if not results:
            self._work()
        elif self.applied_index < self._target:
            self._proceed()

    def when_applied(self, index: int) -> Future[None]:
        """Return a future that resolves when the entry `index` has been applied."""
        if index <= self.applied_index:
            return Future.done(None)
        future: Future[None] = Future()
        self._reader_count += 1
        heapq.heappush(self._readers, (index, self._reader_count, future))
        return future

    # ---- snapshots

    @property
    def _is_replaced(self) -> bool:
        return self.applied_index < self._snapshot_index

    def expect_snapshot(self, index: int) -> None:
        """Stop applying until `restore` has replaced the state with a snapshot up to `index`."""
        self._snapshot_index = index

    async def restore(self, path: Path, index: int) -> None:
        """Replace the state with the snapshot at `path`. If that fails with DiskFull, nothing has
        changed. Raises DiskFull, DirectoryDamaged, StorageFailed."""
        async with self._core.machine_lock:
            await self._in_thread(restoring.raise_format, self._core.disk, self._machine, path)
            self.restores += 1
            before = self.applied_index
            # The snapshot may be older than the state. Reads that need more have to wait.
            self.applied_index = min(self.applied_index, index)
            try:
                await self._in_thread(restoring.restore, self._machine, path, index)
            finally:
                # Now, because the next step may fail, and a second attempt would skip nothing.
                await self._adopt_state(before)
            if self._machine.context:
                await self._in_thread(self._core.disk.raise_format)
            self._target = max(self._target, self.applied_index)
        self._health.trust_state()
        self._answer_readers()
        self._raft.changed()
        self._work()

    async def _adopt_state(self, before: int) -> None:
        """Continue with the state that `restore` has left. `before` was the applied index."""
        results = None
        if self._machine.last_applied > before:
            results = await self._in_thread(self._machine.answers, self._core.state.name)
        self.applied_index = self._machine.last_applied
        self._note_loaded_state()
        if results is not None:
            for call in self.on_skipped:
                call(results)

    # ---- batches that take longer

    def _work(self) -> None:
        if not self._works:
            self._works = True
            self._core.scheduler.in_task(self._apply_all)

    async def _apply_all(self) -> None:
        """Apply entries until none is left, or none may be applied."""
        while self._may_apply:
            async with self._core.machine_lock:
                if self._may_apply:
                    await self._apply_some()
        self._from_disk = []
        self._works = False

    @property
    def _may_apply(self) -> bool:
        return (
            self.applied_index < self._target
            and not self._is_replaced
            and self._health.wrong_state is None
        )

    async def _apply_some(self) -> None:
        try:
            entries = await self._read()
        except NotInLog:
            if self._is_replaced:
                return  # meanwhile a snapshot has replaced this part of the log
            raise
        try:
            results = await self._retry_write(partial(self._step, entries))
        except Diverged as error:
            self._health.diverged(error)
            return
        self._applied(entries[: len(results)], results)
        self._raft.changed()
        if results and marks_tables(entries[0]):
            await self._upkeep.start_hashing(entries[0].index)

    async def _read(self) -> list[Entry]:
        first = self.applied_index + 1
        entries = self._log.slice(first, BATCH_BYTES)
        if entries is None:
            return await self._read_from_disk(first)
        count = self._target - self.applied_index
        if self._is_quick and 0 < MAX_IN_PLACE < count:
            count = MAX_IN_PLACE  # while the event loop is busy, a thread would be much slower
        return list(entries[:count])

    async def _read_from_disk(self, first: int) -> list[Entry]:
        kept = self._from_disk
        if kept and kept[0].index <= first <= kept[-1].index:
            return kept[first - kept[0].index :]
        read = self._core.disk.read
        self._from_disk = await self._in_thread(read, first, self._target, BATCH_BYTES)
        return self._from_disk

    async def _retry_write(self, write: Callable[[], Awaitable[T]]) -> T:
        """Repeat `write` while the disk is full or another process has locked the state. Any other
        failure is final."""
        while True:
            try:
                results = await write()
            except features.NotSupported as error:
                raise DirectoryMismatch(self._core.disk.path, str(error)) from error
            except DiskFull as error:
                self._health.set_state_problem(str(error), "disk-full")
                await trio.sleep(RETRY_INTERVAL)
            except StateLost:
                raise
            except OSError as error:
                if error.errno not in TRANSIENT_ERRORS:
                    where = Path(str(error.filename))
                    raise StorageFailed("write to", where, error.errno or EIO) from error
                event = "disk-full" if error.errno in FULL else ""
                self._health.set_state_problem(str(error), event)
                await trio.sleep(RETRY_INTERVAL)
            else:
                self._health.set_state_problem(None)
                return results

    async def _step(self, entries: list[Entry]) -> list[bytes]:
        if entries[0].type is _FEATURES:
            return await self._in_thread(self._apply_level, entries[0])
        if entries[0].index == self._pace.slow_index:
            return await self._in_thread(apply_entries, self._machine, entries[:1])
        if len(entries) <= MAX_IN_PLACE and self._is_quick:
            if self.has_sessions:
                return await self._in_thread(self._pace.apply, entries)
            return self._pace.apply(entries)
        return await self._in_thread(apply_entries, self._machine, entries)

    def _apply_level(self, entry: Entry) -> list[bytes]:
        """Apply an entry that raises the feature level. Converting the state can take long."""
        self._core.disk.raise_format(formats.at_level(features.decode(record.payload(entry))))
        return apply_entries(self._machine, [entry])

    # ---- flushes

    async def _flush_regularly(self) -> None:
        while self._machine.wants_flush:
            async with self._core.machine_lock:
                await self._retry_write(self._flush)
            await trio.sleep(FLUSH_INTERVAL)
        self._flushes = False

    async def _flush(self) -> None:
        if self._is_quick and not self.has_sessions:
            self._machine.flush()
        else:
            await self._in_thread(self._machine.flush)

    # ---- answers

    def _applied(self, entries: Sequence[Entry], results: Sequence[bytes]) -> None:
        if not entries:
            return  # they took too long, and are tried again
        self.applied_index = entries[-1].index
        for call in self.on_applied:
            call(entries, results)
        if self._readers:
            self._answer_readers()
        if not self._flushes and self._machine.wants_flush:
            self._flushes = True
            self._core.scheduler.in_task(self._flush_regularly)

    def _answer_readers(self) -> None:
        while self._readers and self._readers[0][0] <= self.applied_index:
            heapq.heappop(self._readers)[2].set(None)

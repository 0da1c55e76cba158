"""Makes updates durable, in order.

Updates that arrive during a save are collected and written together by the next one (group commit).
If the disk is full, the saver retries until there is space. If a write fails, the node exits,
because a failed fsync must never be retried. If a write takes too long, the node gives up its
leadership.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable
from functools import partial

import trio

from raftd.node.applying.snapshots import Snapshots
from raftd.node.core import Core
from raftd.node.health import STALLED
from raftd.raft.log import Entry
from raftd.raft.persistent import HardState
from raftd.raft.update import Update
from raftd.scheduler.future import Future
from raftd.scheduler.scheduler import Timer
from raftd.storage.disk import DiskFull

log = logging.getLogger("raftd.storage")

RETRY_INTERVAL = 1.0
"""Seconds between two attempts while the disk is full."""
SPARE_RETRY_INTERVAL = 30.0

Saved = Callable[[Update], None]
Batch = list[tuple[Update, Saved]]


class Saver:
    def __init__(self, core: Core, snapshots: Snapshots) -> None:
        self._disk = core.disk
        self._scheduler = core.scheduler
        self._health = core.health
        self._fsyncs = core.timings.fsync
        self._snapshots = snapshots
        self._pending: Batch = []
        self._stall = Timer(bool)
        self._makes_spare = False
        self.is_idle = True

    def save(self, update: Update, saved: Saved) -> None:
        """Save the update, and then call `saved(update)`."""
        self._pending.append((update, saved))
        if self.is_idle:
            self.is_idle = False
            self._save_next()

    def _save_next(self) -> None:
        batch = self._take()
        hard_state, entries = _combine(batch)
        if batch[0][0].snapshot_to_install is not None:
            self._scheduler.in_task(self._save_slowly, batch)
        elif hard_state is None and not entries:
            self._finish(batch)
        else:
            self._write(hard_state, entries).when_done(partial(self._written, batch))

    def _write(self, hard_state: HardState | None, entries: list[Entry]) -> Future[None]:
        now = self._health.save_began = trio.current_time()
        self._stall = self._scheduler.at(now + self._health.stall_limit, self._stalled)
        return self._scheduler.in_thread(self._disk.save, hard_state, entries)

    def _stalled(self) -> None:
        self._health.set_log_problem(STALLED, "disk-slow")

    def _written(self, batch: Batch, written: Future[None]) -> None:
        self._write_ended()
        try:
            written.result()  # any error other than a full disk terminates the node
        except DiskFull:
            self._scheduler.in_task(self._save_slowly, batch)
        else:
            self._health.set_log_problem(None)
            self._finish(batch)

    def _write_ended(self) -> None:
        if self._health.save_began is not None:
            self._fsyncs.observe(trio.current_time() - self._health.save_began)
        self._health.save_ended()
        self._stall.cancel()

    def _finish(self, batch: Batch) -> None:
        """Report that the batch is durable, and start the next save."""
        for update, saved in batch:
            saved(update)
        self.is_idle = not self._pending
        if self._pending:
            self._save_next()
        elif self._disk.spare_wanted and not self._makes_spare:
            self._makes_spare = True
            self._scheduler.in_task(self._make_spare)

    def _take(self) -> Batch:
        """Return the updates for the next save. A snapshot to install starts its own save."""
        count = 1
        while count < len(self._pending) and self._pending[count][0].snapshot_to_install is None:
            count += 1
        taken, self._pending = self._pending[:count], self._pending[count:]
        return taken

    async def _save_slowly(self, batch: Batch) -> None:
        """Save a batch that has a snapshot to install, or whose first attempt hit a full disk."""
        hard_state, entries = _combine(batch)
        snapshot = batch[0][0].snapshot_to_install
        if snapshot is not None:
            if hard_state is not None:
                await self._with_space(self._save_now, hard_state, [])
                hard_state = None
            await self._with_space(self._snapshots.install, snapshot)
        if hard_state is not None or entries:
            await self._with_space(self._save_now, hard_state, entries)
        self._finish(batch)

    async def _save_now(self, hard_state: HardState | None, entries: list[Entry]) -> None:
        try:
            await self._write(hard_state, entries)
        finally:
            self._write_ended()

    async def _with_space(self, write: Callable[..., Awaitable[None]], *args: object) -> None:
        """Repeat the write until the disk has space for it."""
        while True:
            try:
                await write(*args)
            except DiskFull as error:
                self._health.set_log_problem(f"disk full: {error}", "disk-full")
                await trio.sleep(RETRY_INTERVAL)
            else:
                self._health.set_log_problem(None)
                return

    async def _make_spare(self) -> None:
        """Prepare the log's next segment in another thread, so that no save must wait for it."""
        try:
            await self._scheduler.in_thread(self._disk.prepare_spare)
        except DiskFull as error:
            log.warning("no disk space for the next log segment: %s", error)
            await trio.sleep(SPARE_RETRY_INTERVAL)
        self._makes_spare = False


def _combine(batch: Batch) -> tuple[HardState | None, list[Entry]]:
    """Return the last hard state, and all entries except those that later ones replace."""
    hard_state = None
    entries: list[Entry] = []
    for update, _ in batch:
        if update.hard_state is not None:
            hard_state = update.hard_state
        if update.entries:
            first = update.entries[0].index
            while entries and entries[-1].index >= first:
                entries.pop()
            entries.extend(update.entries)
    return hard_state, entries

"""Provides snapshots on request, and rebuilds earlier states from the snapshot and the log."""

from __future__ import annotations

import tempfile
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, closing
from errno import ENOENT
from pathlib import Path

import trio
from msgspec.structs import replace

import raftd
from raftd.errors import NoSuchState, Refused
from raftd.node.applying.applier import Applier
from raftd.node.applying.snapshots import SnapshotFailed, Snapshots
from raftd.node.core import Core
from raftd.raft.persistent import SnapshotMetadata
from raftd.reports import SnapshotInfo
from raftd.scheduler.thread_limit import ThreadLimit
from raftd.state_machine.formats import FIRST_RELEASE
from raftd.state_machine.replay import replay
from raftd.storage.backup import STALE, Backup
from raftd.storage.damage import Damage
from raftd.storage.disk import DirectoryDamaged, DiskFull, SnapshotReader, StorageError

THREADS = 3
_RESCUE_DIRECTORY = "/var/tmp"  # noqa: S108 - only through tempfile


class SavedState:
    """An open snapshot and its description."""

    def __init__(self, info: SnapshotInfo, reader: SnapshotReader, threads: ThreadLimit) -> None:
        self.info = info
        self._reader = reader
        self._in_thread = threads.in_thread

    async def read(self, offset: int, size: int) -> bytes:
        """Return some bytes of the snapshot. Raises Refused if they cannot be read."""
        try:
            return await self._in_thread(self._reader.read, offset, size)
        except OSError as error:
            raise Refused(f"the snapshot cannot be read: {error}") from error
        except DirectoryDamaged as error:
            raise _corrupt(error) from error


class History:
    """Opens the newest snapshot or an earlier state. Only one state is rebuilt at a time."""

    def __init__(self, core: Core, applier: Applier, snapshots: Snapshots) -> None:
        self._state = core.state
        self._disk = core.disk
        self._machine = core.machine
        self._threads = ThreadLimit(core.scheduler, THREADS)
        self._in_thread = self._threads.in_thread
        self._applier = applier
        self._snapshots = snapshots
        self._health = core.health
        self._wall_clock = core.wall_clock
        self._replaying = trio.Lock()

    async def take(self) -> SnapshotInfo:
        """Take a snapshot and return the newest. Raises Refused if there is none.

        If the data directory is gone or the snapshot is corrupt, only describe the copy that
        `state` provides."""
        before = self._disk.snapshot
        try:
            await self._snapshots.take()
        except SnapshotFailed as error:
            self._notice_deletion(error)
            if not self._must_rescue:
                raise Refused(f"cannot take a snapshot: {error}") from error
            return await self._describe_copy(str(error))
        if not self.snapshots():
            raise Refused("no entry has been applied yet")
        if self._disk.snapshot is before:
            fault = await self._in_thread(self._find_snapshot_fault)
            if fault is not None:
                return await self._describe_copy(f"{fault}, and a new one needs a write")
        return self.snapshots()[0]

    async def _describe_copy(self, why_not_stored: str) -> SnapshotInfo:
        reader = await self._rescued()
        await self._close(reader)
        return replace(self._info(reader.metadata), why_not_stored=why_not_stored)

    def _find_snapshot_fault(self) -> str | None:
        """Return why the stored snapshot is unusable, or None. This reads the whole snapshot, which
        reports any damage. Runs in a worker thread."""
        try:
            reader = self._disk.open_snapshot()
            if reader is not None:
                with closing(reader):
                    reader.verify()
        except DirectoryDamaged:
            return "the current snapshot is corrupt"
        except (OSError, StorageError) as error:
            return f"the current snapshot cannot be read ({error})"
        return None

    def snapshots(self) -> list[SnapshotInfo]:
        """Return the snapshots, the newest first."""
        metadata = self._disk.snapshot
        return [self._info(metadata)] if metadata.last_included_index else []

    @asynccontextmanager
    async def state(self, at: int | None) -> AsyncIterator[SavedState]:
        """Open the state after entry `at` or, without `at`, the newest snapshot. If there is none,
        or only one with the tables of the first release, take one.

        Raises NoSuchState, Refused.
        """
        async with AsyncExitStack() as stack:
            if at is None:
                reader = await self._newest()
            else:
                await stack.enter_async_context(self._replaying)
                reader = await self._replayed(at)
            stack.push_async_callback(self._close, reader)
            yield SavedState(self._info(reader.metadata), reader, self._threads)

    async def set_aside(self) -> Path:
        """Save the current state as a backup in the data directory, even if it has diverged, and
        return the file's path. Raises OSError."""
        aside = self._disk.set_aside(self._wall_clock())
        copy = self._disk.snapshot_path()
        try:
            index = await self._in_thread(self._machine.snapshot, copy)
            about = Backup(
                self._disk.identity.cluster_id.hex(),
                index,
                self._state.log.term(index) or 0,
                dict(self._state.configuration.addresses),
                self._state.name,
                raftd.__version__ + STALE,
                int(self._wall_clock() * 1000),
            )
            return await self._in_thread(aside.keep_state, copy, about)
        finally:
            with trio.CancelScope(shield=True):
                await self._in_thread(self._disk.remove_snapshot, copy)

    async def _close(self, reader: SnapshotReader) -> None:
        with trio.CancelScope(shield=True):
            await self._in_thread(reader.close)

    @property
    def _must_rescue(self) -> bool:
        """Whether the state is sound, but the data directory cannot provide a snapshot of it."""
        health = self._health
        is_corrupt = self._disk.snapshot_file in health.damage
        return (health.data_lost or is_corrupt) and health.may_copy_state

    def _notice_deletion(self, error: SnapshotFailed | StorageError) -> None:
        """Record that data is lost if a missing file or directory has caused `error`. The periodic
        examination of the node's files may not notice that for half a minute."""
        cause = error.__cause__
        if isinstance(cause, OSError | DiskFull) and cause.errno == ENOENT:
            self._health.set_data_lost(is_lost=True)

    async def _rescued(self) -> SnapshotReader:
        """Copy the current state without using the data directory. Raises Refused."""
        try:
            async with self._replaying:
                reader = await self._in_thread(self._copy_state)
        except (OSError, StorageError) as error:
            raise Refused(f"cannot copy the state to {_RESCUE_DIRECTORY}: {error}") from error
        copy = reader.metadata
        if (metadata := self._snapshots.describe(copy.last_included_index)) is None:
            await self._close(reader)
            raise Refused("the node's state has just been replaced; try again")
        reader.metadata = replace(metadata, size=copy.size, checksum=copy.checksum)
        return reader

    def _copy_state(self) -> SnapshotReader:
        with tempfile.TemporaryDirectory(prefix="raftd-", dir=_RESCUE_DIRECTORY) as directory:
            index = self._machine.snapshot(path := Path(directory, "state"))
            return self._disk.open_file(path, SnapshotMetadata(index, 0, self._disk.initial))

    async def _newest(self) -> SnapshotReader:
        try:
            if not self._must_rescue:
                return await self._stored()
        except (SnapshotFailed, StorageError) as error:
            self._notice_deletion(error)
            if not self._must_rescue:
                raise Refused(f"cannot provide a snapshot: {error}") from error
        return await self._rescued()

    async def _stored(self) -> SnapshotReader:
        """Open the snapshot in the data directory. Raises SnapshotFailed, StorageError, Refused."""
        file = self._disk.snapshot_file
        if file is None or await self._in_thread(self._machine.format_of, file) == FIRST_RELEASE:
            await self._snapshots.take()
        reader = await self._in_thread(self._disk.open_snapshot)
        if reader is None:
            raise Refused("no entry has been applied yet")
        return reader

    async def _replayed(self, at: int) -> SnapshotReader:
        first, last = self._reach()
        if not first <= at <= last:
            raise NoSuchState(at, first, last)
        state = self._state
        term = state.log.term(at)
        if at == state.snapshot.last_included_index:
            term = state.snapshot.last_included_term
        if term is None:
            raise NoSuchState(at, first, last)
        members = state.snapshot.configuration
        for index, configuration in state.configurations:
            members = configuration if index <= at else members
        base = self._disk.snapshot
        try:
            return await self._in_thread(self._replay, SnapshotMetadata(at, term, members))
        except DirectoryDamaged as error:
            raise _corrupt(error) from error
        except (OSError, StorageError, ValueError) as error:
            if self._disk.snapshot != base:
                raise Refused(
                    f"a new snapshot has replaced this part of the log; try again ({error})"
                ) from error
            raise Refused(f"cannot rebuild the state: {error}") from error

    def _reach(self) -> tuple[int, int]:
        """Return the first and the last entry after which the state can be rebuilt."""
        first = self._disk.snapshot.last_included_index
        if self._disk.first_index == 1 and self._state.log.first_index == 1:
            first = 1
        return max(1, first), self._applier.applied_index

    def _replay(self, wanted: SnapshotMetadata) -> SnapshotReader:
        """Rebuild the state after an earlier entry in a second state machine, and return a snapshot
        of it. Runs in a worker thread. The file takes space until the snapshot is closed."""
        at = wanted.last_included_index
        path = self._disk.snapshot_path()
        with closing(self._machine.scratch()) as machine:
            newest = self._disk.open_snapshot()
            if newest is not None:
                with closing(newest):
                    if newest.metadata.last_included_index <= at:
                        newest.verify()
                        machine.restore(newest.path)
            replay(machine, self._disk.read, at)
            try:
                machine.snapshot(path)
                return self._disk.open_file(path, wanted)
            finally:
                self._disk.remove_snapshot(path)

    def _info(self, metadata: SnapshotMetadata) -> SnapshotInfo:
        identity = self._disk.identity
        return SnapshotInfo(
            identity.cluster_id.hex(),
            metadata.last_included_index,
            metadata.last_included_term,
            dict(metadata.configuration.addresses),
            identity.name,
            raftd.__version__,
            time.time_ns() // 1_000_000,
            metadata.size,
            metadata.checksum,
        )


def _corrupt(error: DirectoryDamaged) -> Refused:
    return Refused(
        f"this node's data is corrupt ({Damage.of(error)}). Run `raftctl log verify`, which waits"
        " for the node's repair, and then try again"
    )

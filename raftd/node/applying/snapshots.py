"""Takes snapshots, sends them to followers in chunks, and receives them from a leader.

The chunks are not compressed. Compression would save time only on links slower than about 400
Mbit/s, and would use CPU time that the leader needs to serve clients.
"""

from __future__ import annotations

import logging
from errno import ENOENT
from functools import partial
from pathlib import Path
from typing import NoReturn

import msgspec
import trio

from raftd.node.applying import restoring
from raftd.node.applying.applier import Applier
from raftd.node.core import Core
from raftd.raft.messages import InstallSnapshotRequest
from raftd.raft.persistent import SnapshotMetadata
from raftd.raft.progress import Mode
from raftd.state_machine.features import NotSupported
from raftd.state_machine.state_machine import StateLost
from raftd.storage.disk import DirectoryDamaged, DiskFull, SnapshotRejected, StorageFailed
from raftd.storage.received import Received

POLL_INTERVAL = 0.1
"""Seconds between two checks of the log's size."""
RETRY_INTERVAL = 30.0
"""Seconds until the next attempt after a snapshot has failed."""
_PAUSE = 1.0
"""Seconds to wait before the leader is asked to resend a chunk that could not be stored or used."""
_CATCH_UP_INTERVAL = 1.0
"""Seconds between two checks whether a follower still needs entries that the snapshot covers."""
_CATCH_UP_FACTOR = 8
"""The factor by which the log may exceed its limit while a follower is catching up."""

log = logging.getLogger("raftd.node")


class SnapshotFailed(Exception):
    """A snapshot could not be taken or adopted, for example for lack of space. Nothing has changed.
    If the disk has failed, the node also exits."""


class Snapshots:
    """Takes a snapshot on request, or when the log has grown by `snapshot_log_bytes` since the
    last.

    The newest `log_tail_bytes` of the log stay on disk, although the snapshot covers them, so that
    a follower that lags only slightly can catch up without a snapshot. A leader postpones the
    snapshot while a responsive follower needs older data, until the log has grown by
    `_CATCH_UP_FACTOR` times its limit. While the disk has no space for a whole segment of the log,
    snapshots are taken as soon as they free something, and nothing is kept.
    """

    def __init__(self, core: Core, applier: Applier) -> None:
        self._core = core
        self._raft = core.raft
        self._state = core.state
        self._disk = core.disk
        self._machine = core.machine
        self._in_thread = core.scheduler.in_thread
        self._applier = applier
        self._log_bytes = core.settings.snapshot_log_bytes
        self._tail_bytes = core.settings.log_tail_bytes
        self.taking = trio.Lock()
        """Must be held to replace the newest snapshot."""
        self._kept_bytes = 0
        """The size of the log after the last snapshot."""
        self._is_compaction_postponed = False
        self._received = Received(core.disk, partial(restoring.check, core.machine))
        self._writing = trio.Lock()
        """Must be held to write or discard received snapshots."""
        self._to_install: list[SnapshotMetadata] = []
        """Received snapshots that await installation. The next one can be complete while one is
        being installed."""

    # ---- taken here

    async def run(self) -> None:
        """Take snapshots as the log grows. The first one is taken early by this node's `phase`, so
        that the members do not take theirs at the same time."""
        while True:
            if not self._has_grown_by(1):  # otherwise a snapshot is being postponed
                await self._core.progressed.park()
            await trio.sleep(POLL_INTERVAL)
            if self._is_due():
                await self._shorten_log()
                self._kept_bytes = self._disk.used_bytes

    async def _shorten_log(self) -> None:
        before = self._disk.snapshot.last_included_index
        try:
            await self.take()
        except SnapshotFailed as error:
            log.warning("cannot take a snapshot: %s", error)
            await trio.sleep(RETRY_INTERVAL)
            return
        if self._disk.snapshot.last_included_index > before:
            return
        # The snapshot is current, but the log may have been kept for a follower when it was taken.
        index = self._compact_index(before)
        if index >= self._state.log.first_index:
            await self.compact(index)

    def _is_due(self) -> bool:
        if self._must_compact():
            return True
        if not self._has_grown_by(1):
            return False
        # A follower would have to start again with the new snapshot.
        first_kept = min(self._first_kept(), self._applier.applied_index + 1)
        return all(index >= first_kept for index in self._needed_by_followers())

    def _must_compact(self) -> bool:
        """Return whether the log must shrink even if a follower is catching up."""
        return self._disk.is_short or self._has_grown_by(_CATCH_UP_FACTOR)

    def _has_grown_by(self, factor: int) -> bool:
        grown = self._disk.used_bytes - self._kept_bytes
        early = 0.0 if self._kept_bytes else self._core.phase
        return grown > self._log_bytes * (factor - early)

    def _first_kept(self) -> int:
        """Return the first entry of the tail that stays in the log after a snapshot."""
        return min(self._state.log.tail_first_index, self._disk.tail_start(self._tail_bytes))

    def _needed_by_followers(self) -> list[int]:
        """Return the next entry that each responsive follower needs, or 0 for a follower that is
        receiving the snapshot."""
        # On a slow link, single requests time out although the follower makes progress.
        recently = trio.current_time() - self._state.settings.election_timeout[1]
        indexes = []
        for progress in self._state.progress.values():
            if not progress.acknowledged_id:
                continue  # it has never responded to this leader
            if not progress.answers and progress.last_contact < recently:
                continue
            if progress.mode is Mode.SNAPSHOT:
                indexes.append(0)
            elif progress.mode is Mode.REPLICATE:
                indexes.append(progress.match_index + 1)
            else:
                indexes.append(progress.next_index)
        return indexes

    def _compact_index(self, snapshot_index: int) -> int:
        """Return the last entry that the log drops after a snapshot up to `snapshot_index`."""
        if self._disk.is_short:
            return snapshot_index
        first_index = self._state.log.first_index
        kept = [self._first_kept(), snapshot_index + 1]
        if not self._must_compact():
            kept += [index for index in self._needed_by_followers() if index >= first_index]
        return max(first_index, min(kept)) - 1

    async def take(self) -> None:
        """Take a snapshot of the applied state, unless there is one. Raises SnapshotFailed."""
        async with self.taking:
            if not self._core.health.may_copy_state:
                raise SnapshotFailed("this node's state has diverged; see `raftctl status`")
            if self._applier.applied_index > self._disk.snapshot.last_included_index:
                try:
                    await self._take()
                except (StorageFailed, StateLost) as error:
                    self._fail(error)

    async def adopt(self, path: Path, metadata: SnapshotMetadata) -> SnapshotMetadata:
        """Adopt a leader's snapshot if it is newer than the current one. Returns the newest.

        The caller must hold `taking`. Raises SnapshotFailed."""
        index = metadata.last_included_index
        try:
            await self._in_thread(restoring.check, self._machine, path, index)
            return await self._in_thread(self._disk.adopt_snapshot, path, metadata)
        except (OSError, DiskFull, SnapshotRejected) as error:
            raise SnapshotFailed(str(error)) from error
        except (StorageFailed, NotSupported) as error:
            self._fail(error)

    def _fail(self, error: StorageFailed | StateLost | NotSupported) -> NoReturn:
        """Terminate the node, and raise SnapshotFailed for the caller."""
        self._core.scheduler.fail(error)
        raise SnapshotFailed(str(error)) from error

    async def _take(self) -> None:
        path = self._disk.snapshot_path()
        try:
            index = await self._in_thread(self._machine.snapshot, path)
        except StateLost:
            raise
        except OSError as error:
            await self._in_thread(self._disk.remove_snapshot, path)
            raise SnapshotFailed(str(error)) from error
        metadata = self.describe(index)
        if metadata is None or index <= self._state.snapshot.last_included_index:
            await self._in_thread(self._disk.remove_snapshot, path)
            return
        try:
            metadata = await self._in_thread(self._disk.adopt_snapshot, path, metadata)
        except DiskFull as error:
            await self._in_thread(self._disk.remove_snapshot, path)
            raise SnapshotFailed(str(error)) from error
        compact_index = self._compact_index(index)
        self._raft.snapshot_taken(metadata, compact_index)
        await self._in_thread(self._disk.compact, compact_index)
        is_kept_for_follower = compact_index < min(index, self._first_kept() - 1)
        if is_kept_for_follower and not self._is_compaction_postponed:
            self._is_compaction_postponed = True
            self._core.scheduler.in_task(self._compact_later)
        log.info(
            "took a snapshot of %d bytes up to entry %d; the log now begins at %d",
            metadata.size,
            index,
            self._disk.first_index,
        )

    async def _compact_later(self) -> None:
        """Finish a snapshot's compaction when the followers have caught up or fallen silent."""
        while True:
            await trio.sleep(_CATCH_UP_INTERVAL)
            snapshot_index = self._disk.snapshot.last_included_index
            if all(index > snapshot_index for index in self._needed_by_followers()):
                break
        self._is_compaction_postponed = False
        await self.compact(self._compact_index(snapshot_index))
        self._kept_bytes = min(self._kept_bytes, self._disk.used_bytes)

    async def compact(self, index: int) -> None:
        """Delete the log up to `index` as far as the snapshot covers it, even if a follower needs
        those entries. Raises StorageFailed."""
        async with self.taking:
            # During an installation, the algorithm's snapshot is newer than the one on disk.
            covered = min(
                self._disk.snapshot.last_included_index, self._state.snapshot.last_included_index
            )
            index = min(index, covered)
            self._raft.compact(index)
            await self._in_thread(self._disk.compact, index)

    def describe(self, index: int) -> SnapshotMetadata | None:
        """Return the metadata of a snapshot up to `index`, or None if it is of no use."""
        state = self._state
        if index == state.snapshot.last_included_index > 0:
            return state.snapshot
        if index <= state.snapshot.last_included_index:
            return None  # the leader has sent a newer one, so this term is no longer known
        term = state.log.term(index)
        configuration = next(
            members for at, members in reversed(state.configurations) if at <= index
        )
        # Before the entry that admits it, a new member knows no members, and needs no snapshot.
        if term is None or not configuration.members:
            return None
        return SnapshotMetadata(index, term, configuration)

    # ---- sent to a follower

    async def fill(
        self, peer: str, request: InstallSnapshotRequest
    ) -> InstallSnapshotRequest | None:
        """Return the request for `peer` with its chunk of data, or None if the snapshot is corrupt,
        may have wrong values, or no longer exists."""
        if self._disk.snapshot.last_included_index != request.last_included_index:
            return None
        health = self._core.health
        if self._disk.snapshot_file in health.damage or not health.may_copy_state:
            return None
        if health.is_unconfirmed:  # The quorum that a comparison needs may depend on this peer.
            health.copied_to.add(peer)
        size = min(self._state.settings.snapshot_chunk_bytes, request.size - request.offset)
        try:
            data = await self._in_thread(self._disk.read_snapshot, request.offset, size)
        except DirectoryDamaged:
            return None  # raftd.node.integrity replaces the snapshot
        except StorageFailed as error:
            if error.errno != ENOENT:
                raise
            return None
        return msgspec.structs.replace(request, data=data)

    # ---- received from a leader

    async def write_chunk(self, request: InstallSnapshotRequest) -> int:
        """Store a chunk. Returns how many bytes of the snapshot have arrived, 0 if it is
        corrupt."""
        snapshot = SnapshotMetadata(
            request.last_included_index,
            request.last_included_term,
            request.configuration,
            request.size,
            request.checksum,
        )
        async with self._writing:
            try:
                return await self._in_thread(
                    self._received.write, snapshot, request.offset, request.data
                )
            except SnapshotRejected as error:
                log.warning("received an invalid snapshot: %s; requesting it again", error)
            except (DiskFull, OSError) as error:
                log.warning("cannot store the leader's snapshot: %s", error)
            await trio.sleep(_PAUSE)
            return self._received.size

    def expect(self, metadata: SnapshotMetadata) -> None:
        """Keep a received snapshot until `install` is called for it."""
        self._to_install.append(metadata)

    async def discard_others(self) -> None:
        """Remove received snapshots that will not be installed."""
        async with self._writing:
            installing = self._state.snapshot_to_install
            wanted = [*self._to_install, *([] if installing is None else [installing])]
            await self._in_thread(self._received.discard_others, wanted)

    async def install(self, metadata: SnapshotMetadata) -> None:
        """Replace the log and state with a received snapshot. After DiskFull, call it again."""
        await self._in_thread(self._received.install, metadata)
        snapshot_file = self._disk.snapshot_file
        assert snapshot_file is not None
        await self._applier.restore(snapshot_file, metadata.last_included_index)
        self._to_install.remove(metadata)

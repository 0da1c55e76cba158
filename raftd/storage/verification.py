"""`Verification` checks the log, the snapshot and the small files of a running node, in steps.

It finds the corruption that would make the next start fail. Get one from `Disk.verification`, call
`step` from worker threads until it returns False, and then call `close`. It changes nothing, and
does not depend on the node being idle:

* A saved frame never changes, so the frames up to a segment's known end need no lock.
* The rest of a segment must be zeros. Other bytes there count only if they are still beyond the
  segment's end while no save is running.
* A fault counts only if its file is still in use afterwards, because compaction deletes files.

The page cache would hide a fault on the disk, so all reads bypass it. The pages that saves need
stay cached. The other pages of the log and the snapshot are dropped first, because a file system
may serve even direct reads from the cache, as btrfs does for compressed data.
"""

from __future__ import annotations

from collections.abc import Callable, Generator
from contextlib import AbstractContextManager, closing, suppress
from functools import partial
from pathlib import Path

from raftd.raft.persistent import SnapshotMetadata
from raftd.storage import document
from raftd.storage.change import DiskHealth
from raftd.storage.damage import Damage, raise_if_unreadable
from raftd.storage.directory import Directory
from raftd.storage.errors import DirectoryDamaged, DirectoryMismatch
from raftd.storage.files import Files
from raftd.storage.hard_state import HardStateFile
from raftd.storage.scan import PIECE, Scan
from raftd.storage.segment import SECTOR, Segment
from raftd.storage.snapshots import KIND, SnapshotReader, Snapshots
from raftd.storage.wal import Wal
from raftd.wire import record

Steps = Generator[int, None, None]
"""Yields the number of bytes that each step has read."""


class Verification:
    """One pass over the files that were in use when it was created. Creating it reads nothing.

    `no_save` is a lock that excludes writes to the log."""

    def __init__(
        self,
        files: Files,
        *,
        directory: Directory,
        hard_state: HardStateFile,
        wal: Wal,
        snapshots: Snapshots,
        no_save: AbstractContextManager[bool],
        health: DiskHealth,
    ) -> None:
        self._files = files.uncached()
        self._directory = directory
        self._hard_state = hard_state
        self._wal = wal
        self._snapshots = snapshots
        self._no_save = no_save
        self._health = health
        self._segments = wal.segments_in_use()
        self._snapshot = snapshots.newest
        self._steps = self._check_all()
        self.segment_count = len(self._segments)
        self.snapshot_index = 0
        """The last entry of the snapshot, or 0 if there is no snapshot."""
        self.total_bytes = sum(segment.header.size for segment in self._segments)
        if self._snapshot is not None:
            self.snapshot_index = self._snapshot.last_included_index
            self.total_bytes += self._snapshot.size
        self.done_bytes = 0
        """Includes the bytes that were skipped, because their file is corrupt or was deleted."""
        self.damage: list[Damage] = []

    def step(self) -> bool:
        """Check about one more MiB. Returns False at the end. Raises OSError if a file cannot be
        checked for a reason other than corruption, such as its permissions."""
        goal = self.done_bytes + PIECE
        for size in self._steps:
            self.done_bytes += size
            if self.done_bytes >= goal:
                return True
        return False

    def close(self) -> None:
        """Close the file that is being checked. No step may be running."""
        self._steps.close()

    def _check_all(self) -> Steps:
        for segment in self._segments:
            is_in_use = partial(self._is_in_log, segment)
            steps = self._check_segment(segment)
            yield from self._check_file(segment.path, segment.header.size, steps, is_in_use)
        snapshot = self._snapshot
        if snapshot is not None:
            file = self._snapshots.path_of(snapshot, "snap")
            steps = self._check_snapshot(file, snapshot)
            yield from self._check_file(file, snapshot.size, steps, self._is_snapshot_in_use)
        self._check_documents()
        self._check_hard_state()

    def _is_in_log(self, segment: Segment) -> bool:
        return segment in self._wal.segments_in_use()

    def _is_snapshot_in_use(self) -> bool:
        return self._snapshots.newest is self._snapshot

    def _check_file(
        self, file: Path, size: int, steps: Steps, is_in_use: Callable[[], bool]
    ) -> Steps:
        """Run the checks of one file, and record the fault that ends them."""
        end = self.done_bytes + size
        try:
            yield from _with_read_errors(file, steps)
        except DirectoryDamaged as error:
            if is_in_use():
                self.damage.append(Damage.of(error))
        yield end - self.done_bytes

    # ---- segments

    def _check_segment(self, segment: Segment) -> Steps:
        used = segment.used
        handle = self._files.open(segment.path)
        scan = Scan(self._files, handle, segment.path, segment.header, used)
        # The unused part of the active segment stays cached, or saves would have to read it.
        cached = segment.header.size if segment.sealed else used
        try:
            self._check_size(segment.path, segment.header.size)
            self._files.drop_cache(handle, cached)
            if self._files.read_all(handle, SECTOR, 0) != segment.header.encode():
                raise DirectoryDamaged(segment.path, "the segment's header is corrupt", offset=0)
            yield from _check_frames(scan, used)
            for start in range(used, segment.header.size, PIECE):
                stop = min(start + PIECE, segment.header.size)
                self._check_unused(segment, handle, start, stop)
                yield stop - start
        finally:
            scan.release()

    def _check_unused(self, segment: Segment, handle: int, start: int, stop: int) -> None:
        """Check that the bytes from `start` to `stop` are zeros, unless they were saved since."""
        if self._first_nonzero(handle, max(start, segment.used), stop) is None:
            return
        with self._no_save:
            if self._health.failure is not None:
                return  # a failed write has left these bytes, and the next start removes them
            start = max(start, self._wal.written_bytes(segment))
            offset = self._first_nonzero(handle, start, stop)
        if offset is not None:
            reason = "there are bytes after the end of the segment"
            raise DirectoryDamaged(segment.path, reason, offset=offset)

    def _first_nonzero(self, handle: int, start: int, stop: int) -> int | None:
        if start >= stop:
            return None
        data = self._files.read_all(handle, stop - start, start)
        if data == bytes(len(data)):
            return None
        return start + len(data) - len(data.lstrip(b"\0"))

    def _check_size(self, file: Path, expected: int) -> None:
        size = self._files.size(file)
        if size is None:
            raise DirectoryDamaged(file, "the file is missing")
        if size != expected:
            raise DirectoryDamaged(file, f"the file has {size} bytes instead of {expected}")

    # ---- the snapshot

    def _check_snapshot(self, file: Path, metadata: SnapshotMetadata) -> Steps:
        self._check_size(file, metadata.size)
        self._check_metadata(self._snapshots.path_of(metadata, "meta"), metadata)
        with closing(SnapshotReader(self._files, file, metadata)) as reader:
            reader.drop_cache()
            for offset in range(0, metadata.size, PIECE):
                yield len(reader.read(offset, PIECE))

    def _check_metadata(self, file: Path, metadata: SnapshotMetadata) -> None:
        try:
            stored = document.read(self._files, file, KIND, SnapshotMetadata)
        except DirectoryMismatch as error:
            raise DirectoryDamaged(file, error.reason) from error
        if stored is None:
            raise DirectoryDamaged(file, "the file is missing")
        if (stored.size, stored.checksum) != (metadata.size, metadata.checksum):
            raise DirectoryDamaged(file, "the file describes another snapshot")

    # ---- the small files; raftd.storage.losses reports those that were deleted or replaced

    def _check_documents(self) -> None:
        for file in self._directory.documents:
            try:
                with suppress(FileNotFoundError, DirectoryMismatch):
                    self._check_document(file)
            except DirectoryDamaged as error:
                self.damage.append(Damage.of(error))

    def _check_document(self, file: Path) -> None:
        try:
            document.read(self._files, file, file.name, dict)
        except OSError as error:
            raise_if_unreadable(error, file)
            raise

    def _check_hard_state(self) -> None:
        if not self._hard_state.corrupt_slots():
            return
        with self._no_save:
            offsets = self._hard_state.corrupt_slots()
        if offsets:
            reason = "a copy of the term and vote is corrupt"
            self.damage.append(Damage(self._directory.hard_state, reason, offsets[0]))


def _check_frames(scan: Scan, used: int) -> Steps:
    """Check that valid frames fill the segment up to the offset `used`."""
    reported = 0
    for start, records, _, _ in scan.frames():
        try:
            record.decode_all(records)
        except record.RecordError as error:
            raise scan.damage(start, error.reason) from error
        position = start + len(records)
        if position - reported >= PIECE:
            yield position - reported
            reported = position
    if scan.end != used:
        raise scan.damage(scan.end, "a saved frame is missing or incomplete")
    yield used - reported


def _with_read_errors(file: Path, steps: Steps) -> Steps:
    """Run `steps`, and raise DirectoryDamaged if `file` is missing or the disk cannot read it."""
    try:
        yield from steps
    except FileNotFoundError as error:
        raise DirectoryDamaged(file, "the file is missing") from error
    except OSError as error:
        raise_if_unreadable(error, file)
        raise

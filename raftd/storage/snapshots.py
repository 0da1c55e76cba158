"""Snapshots on disk: verifies the newest one at startup, and replaces it with newer ones.

    snapshots/INDEX-TERM.snap    the state machine's own bytes (16 digits, and as many as it takes)
    snapshots/INDEX-TERM.meta    a document (raftd.storage.document) with its SnapshotMetadata
    snapshots/*.tmp*             being written, or left over; ignored

A snapshot exists if and only if its .meta does. It is valid if and only if the .meta is valid and
agrees with its name, and the .snap has the size and SHA-256 from the .meta. Only the snapshot with
the highest index is used. If it is not valid, the directory is corrupt. An older one would not have
everything that the node has acknowledged, and the log might begin too late for it.

To adopt a snapshot, raftd fsyncs the file, renames it to .snap, fsyncs the directory, writes the
.meta, and removes older snapshots. The new snapshot takes effect when its .meta is durable. A crash
before that leaves the old snapshot, and possibly a .snap without .meta. A crash after it leaves the
new snapshot, and possibly parts of older ones. The next start removes the leftovers.
"""

from __future__ import annotations

import hashlib
import itertools
import re
import threading
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import msgspec

from raftd.raft.persistent import SnapshotMetadata
from raftd.storage import document
from raftd.storage.damage import Damage, raise_if_unreadable
from raftd.storage.errors import DirectoryDamaged, DiskFull, SnapshotRejected, is_full
from raftd.storage.files import Files
from raftd.storage.running_checksum import MISMATCH, RunningChecksum

KIND = "snapshot"
_PIECE = 1 << 20
_NAME = re.compile(r"([0-9]{16,})-([0-9]+)\.(snap|meta)")


class SnapshotReader:
    """An open snapshot, which the caller must close. Its file at `path` may be removed before.

    `checksum` can continue the work of an earlier reader. `on_damage` is called before `read`
    raises DirectoryDamaged."""

    def __init__(
        self,
        files: Files,
        path: Path,
        metadata: SnapshotMetadata,
        checksum: RunningChecksum | None = None,
        on_damage: Callable[[Damage], object] = bool,
    ) -> None:
        self._files = files
        self._handle = files.open(path)
        self._checksum = checksum or RunningChecksum(path, metadata)
        self._on_damage = on_damage
        self.path = path
        self.metadata = metadata

    def read(self, offset: int, size: int) -> bytes:
        """Return `size` bytes from `offset`, fewer only at the end.

        If the whole file is read in order, the last read verifies its checksum. Raises
        DirectoryDamaged, OSError."""
        try:
            data = self._read(offset, size)
            self._checksum.add(offset, size, data)
        except DirectoryDamaged as error:
            self._on_damage(Damage.of(error))
            raise
        return data

    def _read(self, offset: int, size: int) -> bytes:
        try:
            return self._files.read_all(self._handle, size, offset)
        except OSError as error:
            raise_if_unreadable(error, self.path)
            raise

    def verify(self) -> None:
        """Read the whole file. Raises DirectoryDamaged, OSError."""
        for offset in range(0, self.metadata.size, _PIECE):
            self.read(offset, _PIECE)

    def drop_cache(self) -> None:
        self._files.drop_cache(self._handle, self.metadata.size)

    def close(self) -> None:
        self._files.close(self._handle)


class Snapshots:
    """The snapshots of one directory. Thread-safe. `newest` is None if there is none."""

    def __init__(self, files: Files, directory: Path) -> None:
        """Read the newest snapshot completely. Raises DirectoryDamaged, DirectoryMismatch."""
        self._files = files
        self._directory = directory
        self._adopting = threading.Lock()
        self._lock = threading.Lock()  # keeps `newest` from being replaced while it is opened
        self._numbers = itertools.count(1)
        self.newest: SnapshotMetadata | None = None
        self._checksums: dict[Path, RunningChecksum] = {}
        """The checksum that `read` continues. It has one item at most."""
        if files.size(directory) is None:
            raise DirectoryDamaged(directory, "the snapshot directory is missing")
        if found := names_in(files, directory):
            self.newest = verified(files, directory, *found[-1])

    @property
    def file(self) -> Path | None:
        """The file that has the newest snapshot's bytes."""
        return None if self.newest is None else self.path_of(self.newest, "snap")

    def settle(self) -> list[str]:
        """Sync the directory, and remove leftover files. Return a log message for each."""
        self._files.fsync_dir(self._directory)
        return self._remove_others(temporary=True)

    def new_path(self) -> Path:
        """Return an unused path in the directory. A start removes files that are left there."""
        return self._directory / f"{next(self._numbers)}.tmp"

    def write(self, path: Path, offset: int, data: bytes) -> None:
        """Write a part of a file from `new_path`. After an OSError, write it again."""
        missing = self._files.size(path) is None
        handle = self._files.create(path) if missing else self._files.open(path)
        try:
            self._files.write_all(handle, data, offset)
        finally:
            self._files.close(handle)

    def remove(self, path: Path) -> None:
        """Remove a file from `new_path`, if there is one."""
        document.remove_if_exists(self._files, path)

    def open_file(self, path: Path, metadata: SnapshotMetadata) -> SnapshotReader:
        """Open a file from `new_path`. The reader's metadata has size and checksum."""
        handle = self._files.open(path)
        try:
            size, checksum = _digest(self._files, handle)
        finally:
            self._files.close(handle)
        metadata = msgspec.structs.replace(metadata, size=size, checksum=checksum)
        return SnapshotReader(self._files, path, metadata)

    def sync(self, path: Path, metadata: SnapshotMetadata) -> SnapshotMetadata:
        """fsync the file at `path`, from `new_path`. Returns its metadata with size and checksum.

        If `metadata` already has a checksum, the file must match it. This is the slow part of an
        adoption, and it changes nothing else. Raises SnapshotRejected or DiskFull after removing
        the file, because its contents are unknown after a failed fsync.
        """
        handle = self._files.open(path)
        try:
            self._files.fsync(handle)
            size, checksum = _digest(self._files, handle)
        except OSError as error:
            if not is_full(error):
                raise
            self._files.unlink(path)
            raise DiskFull("write the snapshot", path, error.errno or 0) from error
        finally:
            self._files.close(handle)
        if metadata.checksum and (metadata.size, metadata.checksum) != (size, checksum):
            self._files.unlink(path)
            raise SnapshotRejected(
                f"the snapshot up to index {metadata.last_included_index} has {size} bytes with"
                f" SHA-256 {checksum}, not {metadata.size} with {metadata.checksum}; it was removed"
            )
        return msgspec.structs.replace(metadata, size=size, checksum=checksum)

    def adopt(self, path: Path, synced: SnapshotMetadata) -> SnapshotMetadata:
        """Make the file at `path` the newest snapshot, after `sync`. It is durable on return.

        If it is not newer than the current snapshot, it is removed, and this returns the current
        one. Raises DiskFull, and then changes nothing.
        """
        with self._adopting:
            newest = self.newest
            if newest and synced.last_included_index <= newest.last_included_index:
                self._files.unlink(path)
                return newest
            self._publish(path, synced)
            with self._lock:
                self.newest = synced
            self._remove_others(temporary=False)
            return synced

    def open(self, on_damage: Callable[[Damage], object]) -> SnapshotReader | None:
        """Open the newest snapshot, or return None if there is none. It can be read until it is
        closed, even if a newer one replaces it."""
        with self._lock:
            if self.newest is None:
                return None
            file = self.path_of(self.newest, "snap")
            return SnapshotReader(self._files, file, self.newest, on_damage=on_damage)

    def read(self, offset: int, size: int) -> bytes:
        """Return `size` bytes of the newest snapshot from `offset`, fewer only at its end. Works
        like `SnapshotReader.read`, but keeps no file open."""
        with self._lock:
            if self.newest is None:
                return b""
            file = self.path_of(self.newest, "snap")
            if file not in self._checksums:
                self._checksums = {file: RunningChecksum(file, self.newest)}
            reader = SnapshotReader(self._files, file, self.newest, self._checksums[file])
        with closing(reader):
            return reader.read(offset, size)

    def path_of(self, metadata: SnapshotMetadata, suffix: str) -> Path:
        """Return the path of a snapshot's file. `suffix` is "snap" or "meta"."""
        index, term = metadata.last_included_index, metadata.last_included_term
        return self._directory / file_name(index, term, suffix)

    def _publish(self, path: Path, metadata: SnapshotMetadata) -> None:
        named = self.path_of(metadata, "snap")
        self._files.rename(path, named)
        self._files.fsync_dir(self._directory)
        try:
            document.write(self._files, self.path_of(metadata, "meta"), KIND, metadata)
        except DiskFull:
            self._files.rename(named, path)
            raise

    def _remove_others(self, *, temporary: bool) -> list[str]:
        """Remove older snapshots and parts of them, each .meta before its .snap."""
        keep = set()
        if self.newest is not None:
            keep = {self.path_of(self.newest, suffix).name for suffix in ("snap", "meta")}
        names = [
            name
            for name in sorted(self._files.listdir(self._directory))
            if name not in keep and (_NAME.fullmatch(name) or (temporary and ".tmp" in name))
        ]
        for name in names:
            self._files.unlink(self._directory / name)
        if names:
            self._files.fsync_dir(self._directory)
        return [f"removed the leftover file snapshots/{name}" for name in names]


def names_in(files: Files, directory: Path) -> list[tuple[int, int]]:
    """Return the last index and term of each snapshot, valid or not, the oldest first."""
    positions = []
    for name in files.listdir(directory):
        match = _NAME.fullmatch(name)
        if match and match[3] == "meta":
            positions.append((int(match[1]), int(match[2])))
    return sorted(positions)


def file_name(index: int, term: int, suffix: str) -> str:
    """Return the name of a snapshot's file. `suffix` is "snap" or "meta"."""
    return f"{index:016d}-{term}.{suffix}"


def verified(files: Files, directory: Path, index: int, term: int) -> SnapshotMetadata:
    """Read and check the whole snapshot with that last index and term. Raises DirectoryDamaged."""
    path = directory / file_name(index, term, "meta")
    metadata = document.read(files, path, KIND, SnapshotMetadata)
    if metadata is None or (metadata.last_included_index, metadata.last_included_term) != (
        index,
        term,
    ):
        raise DirectoryDamaged(path, "the file describes another snapshot", last_index=index)
    file = directory / file_name(index, term, "snap")
    size = files.size(file)
    if size != metadata.size:
        reason = f"the snapshot has {size} bytes instead of {metadata.size}"
        if size is None:
            reason = "the snapshot file is missing"
        raise DirectoryDamaged(file, reason, first_index=1, last_index=index)
    handle = files.open(file)
    try:
        _, checksum = _digest(files, handle)
    finally:
        files.close(handle)
    if checksum != metadata.checksum:
        raise DirectoryDamaged(file, MISMATCH, first_index=1, last_index=index)
    return metadata


def _digest(files: Files, handle: int) -> tuple[int, str]:
    digest = hashlib.sha256()
    size = 0
    while piece := files.read_all(handle, _PIECE, size):
        digest.update(piece)
        size += len(piece)
    return size, digest.hexdigest()

"""Stores snapshots that the leader sends in chunks, until they are installed.

Each chunk is written immediately. When all have arrived, the file is synced, its checksum is
compared, and the state machine verifies it. Only then may the snapshot replace the log.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from pathlib import Path

from raftd.raft.persistent import SnapshotMetadata
from raftd.storage.disk import Disk, StorageError


class Received:
    """At most one incomplete snapshot, and any number of complete ones.

    `write` and `discard_others` must be called one at a time. `install` may run at the same time.
    """

    def __init__(self, disk: Disk, verify: Callable[[Path, int], None]) -> None:
        """`verify` gets a complete file and the index of the last entry that it should contain. It
        raises SnapshotRejected if the file is not valid."""
        self._disk = disk
        self._verify = verify
        self._incoming: tuple[int, str] | None = None
        self._path: Path | None = None
        self._complete: dict[tuple[int, str], Path] = {}
        self.size = 0
        """How many bytes of the incomplete snapshot have arrived."""

    def write(self, snapshot: SnapshotMetadata, offset: int, data: bytes) -> int:
        """Store a piece of `snapshot`, and return how many of its bytes have arrived.

        A piece that does not begin where the last one ended changes nothing. The first piece of
        another snapshot replaces the incomplete one. After SnapshotRejected, DiskFull or OSError
        the leader must send again from `size` on. StorageFailed is final.
        """
        key = _key(snapshot)
        if key in self._complete:
            return snapshot.size
        if key != self._incoming or self._path is None:
            self._start_over()
            self._incoming, self._path = key, self._disk.snapshot_path()
        if offset == self.size:
            self._disk.write_snapshot(self._path, offset, data)
            self.size += len(data)
        if self.size < snapshot.size:
            return self.size
        try:
            self._disk.sync_snapshot(self._path, snapshot)
            self._verify(self._path, snapshot.last_included_index)
        except (StorageError, OSError):
            self._start_over()
            raise
        self._complete[key] = self._path
        self._path, self.size = None, 0
        return snapshot.size

    def install(self, snapshot: SnapshotMetadata) -> None:
        """Install a complete snapshot, unless that was done before: see `Disk.install_snapshot`."""
        path = self._complete.get(_key(snapshot))
        if path is not None:
            self._disk.install_snapshot(path, snapshot)
            del self._complete[_key(snapshot)]

    def discard_others(self, wanted: Iterable[SnapshotMetadata]) -> None:
        """Remove the complete snapshots that are not in `wanted`."""
        keys = {_key(snapshot) for snapshot in wanted}
        for key in list(self._complete):
            if key not in keys:
                self._disk.remove_snapshot(self._complete.pop(key))

    def _start_over(self) -> None:
        if self._path is not None:
            self._disk.remove_snapshot(self._path)
        self._path, self.size = None, 0


def _key(snapshot: SnapshotMetadata) -> tuple[int, str]:
    return snapshot.last_included_index, snapshot.checksum

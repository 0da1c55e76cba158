"""`RunningChecksum` verifies a snapshot while it is being read, without reading it twice."""

from __future__ import annotations

import hashlib
import threading
from pathlib import Path

from raftd.raft.persistent import SnapshotMetadata
from raftd.storage.errors import DirectoryDamaged

MISMATCH = "the snapshot is corrupt (SHA-256 checksum mismatch)"


class RunningChecksum:
    """The checksum of the pieces that were read in order. Thread-safe.

    It ignores pieces that are out of order, such as repeated ones or those of a second reader. It
    starts again after the last piece."""

    def __init__(self, file: Path, metadata: SnapshotMetadata) -> None:
        self._file = file
        self._metadata = metadata
        self._lock = threading.Lock()
        self._digest = hashlib.sha256()
        self._offset = 0

    def add(self, offset: int, size: int, data: bytes) -> None:
        """Add the result of a read of `size` bytes. Raises DirectoryDamaged if the file is too
        short, or if this is the last piece and the checksum is wrong."""
        total = self._metadata.size
        if len(data) < min(size, total - offset):
            raise DirectoryDamaged(self._file, f"the snapshot has fewer than {total} bytes")
        with self._lock:
            if offset != self._offset:
                return
            self._digest.update(data)
            self._offset += len(data)
            if self._offset < total:
                return
            checksum = self._digest.hexdigest()
            self._digest = hashlib.sha256()
            self._offset = 0
        if checksum != self._metadata.checksum:
            raise DirectoryDamaged(self._file, MISMATCH)

"""`Reserve` holds disk space in a file, so that the node can start on a full disk.

A start needs space for two steps:

1. SQLite creates its write-ahead log and the log's index, which it deletes when the state is
   closed. If they still exist, it rebuilds the index, and copies the log into the database if that
   appears to fit. The index is memory-mapped, and has holes if the file system's blocks are smaller
   than 4 KiB. A lack of space then causes SIGBUS instead of an error.
2. The node writes its new incarnation to `node-id`.

Both steps write little, but XFS creates a file only if several hundred KiB are free.

A running node keeps part of the reserve, because the disk may be full when it stops or crashes.

A reserve cannot help on a file system that copies on write, such as btrfs. There, every change of
the index needs new space, and causes SIGBUS if there is none. See `require_overwrites`.
"""

from __future__ import annotations

import os
import shutil
from contextlib import suppress
from pathlib import Path

from raftd.state_machine.errors import sync
from raftd.storage.errors import DiskFull, is_full

STOPPED_BYTES = 2 << 20
RUNNING_BYTES = 1 << 20
NODE_ID_BYTES = 512 << 10
"""The part that is withheld from SQLite for the second step."""
_PAGE_BYTES = 4096
"""A larger write can fail completely, although there is space for a part of it."""


class Reserve:
    """The reserve of one data directory, for one start."""

    def __init__(self, data_dir: Path) -> None:
        self._path = data_dir / "state/reserve"
        self.is_used = False
        """Whether this start has released any of the reserve."""

    def keep(self, size_bytes: int) -> None:
        """Extend the reserve to `size_bytes`, or to as much of that as is available."""
        with suppress(OSError), self._path.open("ab", buffering=0) as file:
            for _ in range(file.tell(), size_bytes, _PAGE_BYTES):
                # A compressing file system would not store zeros.
                file.write(os.urandom(_PAGE_BYTES))

    def require_overwrites(self) -> None:
        """Raise DiskFull unless the running node's reserve can be overwritten in place.

        That always succeeds, unless the file system copies on write and is almost full."""
        try:
            if self._path.exists() and not self._path.is_file():
                return  # opening a FIFO could block forever, and `release` removes it
            if not self._path.exists() or self._path.stat().st_size < RUNNING_BYTES:
                self.keep(RUNNING_BYTES)
                sync(self._path)  # blocks that are only in memory would not be copied
            with self._path.open("r+b") as file:
                content = file.read(RUNNING_BYTES)
                file.seek(0)
                file.write(content)
        except OSError as error:
            if is_full(error):
                raise DiskFull("write", self._path, error.errno or 0) from error

    def is_needed(self) -> bool:
        """Return whether the free space alone may be too small for a start. Raises OSError."""
        return shutil.disk_usage(self._path.parent).free < STOPPED_BYTES

    def release_for_state(self) -> None:
        """Release the part for the first step, once. That is at least half, because the reserve
        may be incomplete."""
        if self.is_used:
            return
        self.is_used = True
        with suppress(OSError):
            os.truncate(self._path, min(NODE_ID_BYTES, self._path.lstat().st_size // 2))

    def release(self) -> None:
        """Release all of the reserve, including its inode."""
        self.is_used = True
        with suppress(OSError):
            os.truncate(self._path, 0)  # XFS frees the blocks of a deleted file only later.
        with suppress(OSError):
            self._path.unlink()

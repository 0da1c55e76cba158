"""Reserves disk space in a file, so that the node can start on a full disk.

A start needs space for two steps:

1. SQLite creates its write-ahead log and the log's index, which it deletes when the state is
   closed. If they still exist, it rebuilds the index, and copies the log into the database if that
   appears to fit. The index is memory-mapped, and has holes if the file system's blocks are smaller
   than 4 KiB. A lack of space then causes SIGBUS instead of an error.
2. The node writes its new incarnation to `node-id`.

A running node keeps part of the reserve, because the disk may be full when it stops or crashes.
"""

from __future__ import annotations

import os
import shutil
from contextlib import suppress
from pathlib import Path

STOPPED_BYTES = 384 << 10
RUNNING_BYTES = 128 << 10
NODE_ID_BYTES = 32 << 10
"""The part that is withheld from SQLite for the second step."""
_PAGE_BYTES = 4096
"""A larger write can fail completely, although there is space for a part of it."""
_FILE = "state/reserve"


def keep(data_dir: Path, size_bytes: int) -> None:
    """Extend the reserve to `size_bytes`, or to as much of that as is available."""
    with suppress(OSError), (data_dir / _FILE).open("ab", buffering=0) as file:
        for _ in range(file.tell(), size_bytes, _PAGE_BYTES):
            file.write(os.urandom(_PAGE_BYTES))  # A compressing file system would not store zeros.


def is_needed(data_dir: Path) -> bool:
    """Return whether the free space alone may be too small for a start. Raises OSError."""
    return shutil.disk_usage(data_dir / "state").free < STOPPED_BYTES


def shrink(data_dir: Path, size_bytes: int) -> None:
    """Release all but `size_bytes` of the reserve."""
    path = data_dir / _FILE
    with suppress(OSError):
        if path.lstat().st_size > size_bytes:
            os.truncate(path, size_bytes)


def release(data_dir: Path) -> None:
    with suppress(OSError):
        (data_dir / _FILE).unlink()

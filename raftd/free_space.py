"""Finds out what a file system lacks: `inodes`, `lacks_inodes` and `probe`.

A lack of blocks and a lack of inodes cause the same error, but need different remedies. All of
these functions access the file system, so a node calls them in a thread.
"""

from __future__ import annotations

import os
import tempfile
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

NO_INODES = "no free inodes"
_FEW_INODES = 16
"""An operation that has failed may have freed this many inodes again."""
_BLOCK_BYTES = 4096
_PROBE_BYTES = 256 << 10


class Inodes(NamedTuple):
    free: int
    total: int


def inodes(directory: Path) -> Inodes | None:
    """Count the inodes, or return None if they cannot run out before the blocks. Raises OSError.

    btrfs reports no inodes. XFS creates them from free blocks, so a full XFS has few of both."""
    disk = os.statvfs(directory)
    free_blocks = disk.f_bavail * disk.f_frsize // _BLOCK_BYTES
    if not disk.f_files or (disk.f_blocks and free_blocks <= disk.f_favail):
        return None
    return Inodes(disk.f_favail, disk.f_files)


def lacks_inodes(path: Path) -> bool:
    """Return whether the file system of `path`, which need not exist, is known to lack inodes."""
    try:
        count = inodes(path if path.exists() else path.parent)
    except OSError:
        return False
    return count is not None and count.free < _FEW_INODES


def probe(directory: Path, file_count: int = 1) -> None:
    """Create temporary files, and write to the first. Raises the OSError with which that fails.

    This explains the failure of a library or program that reports no errno. The free space would
    not reveal a quota."""
    with ExitStack() as files:
        first = files.enter_context(tempfile.TemporaryFile(dir=directory))
        first.write(os.urandom(_PROBE_BYTES))  # A compressing file system would not store zeros.
        first.flush()
        os.fsync(first.fileno())
        for _ in range(file_count - 1):
            files.enter_context(tempfile.TemporaryFile(dir=directory))

"""`in_memory`: a directory for tests that a slow disk would disturb. As a program, it prints that
directory, or else the usual one for temporary files."""

import os
import shutil
import tempfile
from pathlib import Path


def in_memory() -> Path | None:
    """Return a directory in memory with 4 GiB free, or None if there is none. On a busy
    disk, for example, `raftctl doctor` would rightly report that the disk is slow."""
    memory = Path("/dev/shm")
    has_room = os.access(memory, os.W_OK) and shutil.disk_usage(memory).free > 4 << 30
    return memory if has_room else None


if __name__ == "__main__":
    print(in_memory() or tempfile.gettempdir())

"""Small file systems for data directories, and a way to fill them."""

from __future__ import annotations

import contextlib
import ctypes
import errno
import os
import subprocess
from collections.abc import Generator
from functools import cache
from pathlib import Path

import pytest

PAGE_BYTES = 4096
LIMITS = {
    "entry_bytes": 64 << 10,
    "segment_bytes": 256 << 10,
    "append_bytes": 64 << 10,
    "snapshot_log_bytes": 256 << 20,
    "history_bytes": 1 << 20,
}
"""With these limits, a node fits on a disk of 24 MB."""
_CLONE_NEWNS = 0x20000  # sched.h


@contextlib.contextmanager
def mounted(
    kind: str, directory: Path, size_mb: int, *, journal: bool = False
) -> Generator[None, None, None]:
    """Create `directory` as a file system of its own: tmpfs, or ext4 in a file."""
    if os.geteuid() != 0:
        pytest.skip("mounting a small disk needs root")
    _hide_mounts()
    directory.mkdir(parents=True, exist_ok=True)
    if kind == "tmpfs":
        command = ["mount", "-t", "tmpfs", "-o", f"size={size_mb}m", "tmpfs", str(directory)]
    else:
        image = directory.with_suffix(".img")
        with image.open("wb") as file:
            file.truncate(size_mb << 20)
        features = "has_journal" if journal else "^has_journal"
        _must(["mkfs.ext4", "-q", "-m", "0", "-O", features, str(image)])
        command = ["mount", "-o", "loop", str(image), str(directory)]
    _must(command)
    try:
        yield
    finally:
        # Lazy, so that a process that ends slowly does not prevent the cleanup.
        subprocess.run(["umount", "-l", str(directory)], check=False)


def fill(file: Path) -> None:
    """Write to `file` until there is no space for another page."""
    with file.open("wb", buffering=0) as filler:
        for chunk in (1 << 18, PAGE_BYTES):
            try:
                while True:
                    filler.write(b"f" * chunk)
                    os.fsync(filler.fileno())
            except OSError as error:
                assert error.errno == errno.ENOSPC, error


@cache
def _hide_mounts() -> None:
    """From now on, only this process and its children see what they mount.

    A process that is started in a mount namespace of its own, as `ip netns exec` does, has a copy
    of all mounts that it sees. While it runs, an unmounted disk would stay in use.
    """
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.unshare(_CLONE_NEWNS) != 0:
        pytest.skip(f"no mount namespaces here: {os.strerror(ctypes.get_errno())}")
    _must(["mount", "--make-rprivate", "/"])


def _must(command: list[str]) -> None:
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        pytest.skip(f"cannot make a small disk here: {command[0]}: {done.stderr.strip()}")

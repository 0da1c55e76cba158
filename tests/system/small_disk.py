"""Small file systems for data directories, and a way to fill them."""

from __future__ import annotations

import contextlib
import ctypes
import errno
import itertools
import os
import shutil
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
KIND = os.environ.get("RAFTD_TEST_DISK", "tmpfs")
"""The file system of the tests that do not need a particular one. See tests/README.md."""
LEAST_MB = {"xfs": 300, "btrfs": 128}
_CLONE_NEWNS = 0x20000  # sched.h


@contextlib.contextmanager
def mounted(
    kind: str, directory: Path, size_mb: int, *, journal: bool = False, inodes: int = 0
) -> Generator[None, None, None]:
    """Create `directory` as a file system of its own: in memory, or ext4, xfs or btrfs in a file.

    If the file system cannot be that small, the file `ballast` takes the rest of its space.
    `journal` and `inodes` apply to ext4."""
    if os.geteuid() != 0:
        pytest.skip("mounting a small disk needs root")
    _hide_mounts()
    directory.mkdir(parents=True, exist_ok=True)
    if kind in {"tmpfs", "ramfs"}:
        command = ["mount", "-t", kind, "-o", f"size={size_mb}m", kind, str(directory)]
    else:
        image = directory.with_suffix(".img")
        with image.open("wb") as file:
            file.truncate(max(size_mb, LEAST_MB.get(kind, 0)) << 20)
        options = []
        if kind == "ext4":
            options = ["-m", "0", "-O", "has_journal" if journal else "^has_journal"]
            options += ["-N", str(inodes)] if inodes else []
        _must([f"mkfs.{kind}", "-q", *options, str(image)])
        command = ["mount", "-o", "loop", str(image), str(directory)]
    _must(command)
    try:
        excess_bytes = shutil.disk_usage(directory).free - (size_mb << 20)
        if excess_bytes > 0:
            with (directory / "ballast").open("wb") as ballast:
                os.posix_fallocate(ballast.fileno(), 0, excess_bytes)
        yield
    finally:
        # Lazy, so that a process that ends slowly does not prevent the cleanup.
        subprocess.run(["umount", "-l", str(directory)], check=False)


def fill(file: Path) -> None:
    """Append to `file` until there is no space for another page."""
    with file.open("ab", buffering=0) as filler:
        for chunk in (1 << 18, PAGE_BYTES):
            with _until_full():
                while True:
                    filler.write(b"f" * chunk)
                    os.fsync(filler.fileno())


def use_up_inodes(directory: Path) -> None:
    """Create `directory`, and empty files in it until no inode is left."""
    directory.mkdir()
    with _until_full():
        for number in itertools.count():
            (directory / str(number)).touch()


@contextlib.contextmanager
def _until_full() -> Generator[None, None, None]:
    with pytest.raises(OSError, match=os.strerror(errno.ENOSPC)):
        yield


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
    if shutil.which(command[0]) is None:
        pytest.skip(f"cannot make a small disk here: {command[0]} is not installed")
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    if done.returncode != 0:
        pytest.skip(f"cannot make a small disk here: {command[0]}: {done.stderr.strip()}")

"""Facts about this host's disk space and backups: `space` and `backups`.

Call them in a thread, because a file system can hang.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from raftd import free_space
from raftd.findings import Fact
from raftd.quantities import duration, size

ROOT = Path("/")
AMPLE_BYTES = 2 << 30
AMPLE_INODES = 10_000
LEAST_INODES = 32
"""Enough for the files of a snapshot, new log segments and a start."""
BACKUP_AGE_S = 50 * 3600
"""Two days, with the timer's random delay."""
BACKUP_TIME_S = 2 * 3600
"""The time that a backup may take after its timer has fired."""


def space(directory: Path, used_bytes: int) -> list[Fact]:
    return _until_error(_space(directory, used_bytes))


def has_backups(name: str) -> bool:
    return os.path.lexists(_timer(name))


def backups(name: str, now: float) -> list[Fact]:
    return _until_error(_backups(name, now))


def _until_error(facts: Iterator[Fact]) -> list[Fact]:
    collected: list[Fact] = []
    with suppress(OSError):
        collected.extend(facts)
    return collected


def _timer(name: str) -> Path:
    return ROOT / f"etc/systemd/system/timers.target.wants/raftd-backup@{name}.timer"


def show_journal(name: str) -> str:
    return f"journalctl -e -u raftd@{name}"


def show_space(directory: Path) -> str:
    return f"df -h {shlex.quote(str(directory))}"


def show_inodes(directory: Path) -> str:
    return f"df -i {shlex.quote(str(directory))}"


def measure_space(directory: Path, used_bytes: int) -> tuple[int, int, int]:
    """Return the free bytes, the bytes that should stay free, and the size of the file system (0 if
    it reports none). The next snapshot may need as much space as the node uses now."""
    disk = os.statvfs(directory)
    free, total = disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize
    return free, max(used_bytes, min(total // 10, AMPLE_BYTES)), total


def _space(directory: Path, used_bytes: int) -> Iterator[Fact]:
    if (inodes := free_space.inodes(directory)) is not None:
        wanted_inodes = max(LEAST_INODES, min(inodes.total // 10, AMPLE_INODES))
        if inodes.free < wanted_inodes:
            cause = (
                f"the file system has only {inodes.free} of {inodes.total} inodes left, and needs"
                f" one for each new file; keep at least {wanted_inodes} free by deleting files"
                " outside the data directory"
            )
            yield Fact("disk-low", cause, show_inodes(directory))
    free, wanted, total = measure_space(directory, used_bytes)
    if total and free < wanted:
        cause = (
            f"the disk has only {size(free)} of {size(total)} left; keep at least {size(wanted)}"
            " free"
        )
        yield Fact("disk-low", cause, show_space(directory))


def _backups(name: str, now: float) -> Iterator[Fact]:
    unit = f"raftd-backup@{name}"
    directory = ROOT / "var/backups/raftd" / name
    with suppress(FileNotFoundError):
        age_s = now - (directory / ".failed").stat().st_mtime
        cause = f"the last backup failed {duration(int(age_s * 1000))} ago"
        yield Fact("backup-failed", cause, f"journalctl -e -u {unit}")
    for stale in sorted(directory.glob("*Z.stale.db"))[-1:]:
        cause = f"the last backup, {stale.name}, may be missing acknowledged writes"
        yield Fact("backup-stale", cause, f"systemctl start {unit}")
    enabled = _timer(name).lstat().st_mtime
    newest = max((each.stat().st_mtime for each in directory.glob("*Z.db")), default=0.0)
    if any(ROOT.glob("etc/systemd/system/raftd-backup@*.timer*")):  # it may have another schedule
        started = (ROOT / f"var/lib/systemd/timers/stamp-{unit}.timer").stat().st_mtime
        is_old = max(newest, enabled) + BACKUP_TIME_S < started < now - BACKUP_TIME_S
    else:
        is_old = now - max(newest, enabled) > BACKUP_AGE_S
    if is_old:
        age = duration(int((now - (newest or enabled)) * 1000))
        cause = f"the backup timer has not saved an up-to-date backup for {age}"
        yield Fact("backup-old", cause, f"systemctl start {unit}")

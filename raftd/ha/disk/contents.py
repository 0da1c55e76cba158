"""Examines the files of a data directory. The functions that read it raise OSError."""

from __future__ import annotations

import os
import stat
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path

from raftd.ha.base.plain_files import names_in, text_of
from raftd.ha.disk import copy as copies
from raftd.ha.disk.copy import Copy

File = tuple[str, os.stat_result]
_NOT_DATA = ("/etc", "/usr", "/run", "/dev", "/proc", "/sys", "/var/log", "/var/cache")
"""Each host has its own files here, so links are harmless. However, /usr/local often has data."""


def walk(top: str) -> Iterator[File]:
    """Yield a directory and all of its files, breadth first, without following links."""
    directories = deque([top])
    with suppress(FileNotFoundError):
        yield top, os.lstat(top)
    while directories:
        with suppress(FileNotFoundError), os.scandir(directories.popleft()) as entries:
            for each in entries:
                with suppress(FileNotFoundError):
                    yield each.path, each.stat(follow_symlinks=False)
                if each.is_dir(follow_symlinks=False):
                    directories.append(each.path)


def size_bytes(top: str) -> int:
    return sum(each.st_size for _, each in walk(top) if stat.S_ISREG(each.st_mode))


def fingerprint(top: str) -> int:
    """Return a number that changes with any file, except through a memory mapping."""
    return sum(hash(f"{path} {s.st_ino} {s.st_size} {s.st_ctime_ns}") for path, s in walk(top))


def last_changed(top: str) -> str:
    return max(((each.st_ctime_ns, path) for path, each in walk(top)), default=(0, top))[1]


def mapped_files(top: str) -> Iterator[tuple[str, str]]:
    """Yield each file below `top` that has a shared memory mapping, with a process that maps it.

    A mapping matches a file by its inode, and by either its path or its device. A container sees
    another path, and some file systems report another device."""
    pid_of = {}  # The keys are (device, inode) and (path, inode).
    for pid in filter(str.isdecimal, names_in("/proc")):
        for line in text_of(f"/proc/{pid}/maps").split("\n"):
            columns = line.split(maxsplit=5)
            if len(columns) != 6:
                continue
            _, permissions, _, device, inode, path = columns
            if permissions.endswith("s"):  # The mapping is shared.
                pid_of[device, int(inode)] = pid
                pid_of[path, int(inode)] = pid
    for path, status in walk(top):
        device = f"{os.major(status.st_dev):02x}:{os.minor(status.st_dev):02x}"
        user = pid_of.get((path, status.st_ino)) or pid_of.get((device, status.st_ino))
        if user:
            program = text_of(f"/proc/{user}/comm").strip()
            yield path, f"{program} {user}"


def outside_links(copy: Copy, files: Iterable[File]) -> Iterator[tuple[str, str]]:
    """Yield each link to data that is not replicated, with its target, unless it was accepted."""
    harmless_directories = _replicated_directories(copy)
    # An editor may have added a byte order mark to the file of accepted targets.
    accepted_text = text_of(copy.saved("links")).lstrip("\ufeff")
    accepted = [line.strip() for line in accepted_text.splitlines()]
    harmless_directories.update(target for target in accepted if target)
    for path, status in files:
        if not stat.S_ISLNK(status.st_mode):
            continue
        with suppress(OSError):  # A broken link leads to no data.
            target = Path(os.path.realpath(path, strict=True))
            shown_target = _readable(str(target))
            is_data = target.is_dir() or target.is_file()
            if not is_data or shown_target in accepted or _is_system_path(target):
                continue
            if not any(target.is_relative_to(directory) for directory in harmless_directories):
                yield _readable(path), shown_target


def _replicated_directories(copy: Copy) -> set[str]:
    """Return the mount points of this disk and of all other replicated disks on this host."""
    directories = {copy.record.directory}
    for file_name in names_in(copies.SAVED):
        other = copies.find(file_name.removesuffix(".json"))
        if other is not None:
            directories.add(other.record.directory)
    return directories


def _is_system_path(path: Path) -> bool:
    """Return whether each host has its own file at this path: see _NOT_DATA."""
    if path.is_relative_to("/usr/local"):
        return False
    return any(path.is_relative_to(directory) for directory in _NOT_DATA)


def _readable(path: str) -> str:
    """Return the path, quoted and escaped if it could not be shown or saved as a line."""
    return path if path.isprintable() and not path.endswith(" ") else ascii(path)

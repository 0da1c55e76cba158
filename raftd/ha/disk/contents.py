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
    """Yield each file that has a shared mapping, with the process. A container sees another path,
    and some file systems report another device, so either may match."""
    pids = {}
    for pid in filter(str.isdecimal, names_in("/proc")):
        for row in (line.split(maxsplit=5) for line in text_of(f"/proc/{pid}/maps").split("\n")):
            if len(row) == 6 and row[1].endswith("s"):
                pids[row[3], int(row[4])] = pids[row[5], int(row[4])] = pid
    for path, each in walk(top):
        device = f"{os.major(each.st_dev):02x}:{os.minor(each.st_dev):02x}"
        if user := pids.get((path, each.st_ino)) or pids.get((device, each.st_ino)):
            yield path, f"{text_of(f'/proc/{user}/comm').strip()} {user}"


def outside_links(copy: Copy, files: Iterable[File]) -> Iterator[tuple[str, str]]:
    """Yield each link to data that is not replicated, with its target, unless it was accepted."""
    others = (copies.find(each.removesuffix(".json")) for each in names_in(copies.SAVED))
    harmless = {each.record.directory for each in (copy, *others) if each}
    accepted = [*map(str.strip, text_of(copy.saved("links")).lstrip("\ufeff").splitlines())]
    harmless.update(filter(None, accepted))
    for path, each in files:
        if stat.S_ISLNK(each.st_mode):
            with suppress(OSError):
                target = Path(os.path.realpath(path, strict=True))
                shown = _readable(str(target))
                is_data = (target.is_dir() or target.is_file()) and shown not in accepted
                system = () if target.is_relative_to("/usr/local") else _NOT_DATA
                if is_data and not any(map(target.is_relative_to, (*harmless, *system))):
                    yield _readable(path), shown


def _readable(path: str) -> str:
    return path if path.isprintable() and not path.endswith(" ") else ascii(path)

"""`directories`: finds the data that processes keep on this host's own file systems.

The evidence is a file that is open for writing. A working directory could also be a program's
installation, and an append-only file could be a log, so these two count only below /var/lib.

No other file system is accessed. A process's files in /proc can nevertheless wait for its locks.
"""

# ruff: noqa: PTH115, PTH116, PTH120 - pathlib would cost each agent 0.6 MB

from __future__ import annotations

import os
import re
import stat
from collections.abc import Collection, Iterable, Iterator
from contextlib import suppress
from functools import cache
from itertools import islice

from raftd.ha.base.mount_table import Mount, read_mounts
from raftd.ha.base.plain_files import DRBD_MAJOR, text_of
from raftd.ha.base.text import clean
from raftd.ha.systemd.unit import unescaped

_MAX_PROCESSES, _MAX_FILES, _MAX_DIRECTORIES = 32, 256, 4
"""These limit the work for a busy unit. Its first processes open their data files early."""
_STATE = "/var/lib/"
_LOCAL = {"ext2", "ext3", "ext4", "xfs", "btrfs", "zfs", "f2fs", "jfs", "reiserfs", "bcachefs"}
_NOT_DATA = (
    r"^(?!/)|^/(dev|proc|sys|run)/| \(deleted\)$"
    r"|[/._-](logs?|(py)?caches?|te?mp|pid|locks?|lck)([/._-]|$)"
    r"|[/.]\d{10}$"  # a numbered temporary file, such as a response that a proxy is buffering
    r"|/(lib|share)/(docker|containerd|containers)/(?!(storage/)?volumes/)"
)


def directories(
    processes: Iterable[Iterable[int]], units: Iterable[str], proc: str = "/proc"
) -> list[str]:
    """Return the topmost directories with local data, as printable paths on the host.

    `processes` has the PIDs of each unit. The mounts among `units` move with the set."""
    moving = [f"/{unescaped(each)}" for each in units if each.endswith(".mount")]
    found, table = set[str](), cache(read_mounts)
    viewers = {os.readlink(f"{proc}/self/ns/mnt"): f"{proc}/self"}
    for process in (f"{proc}/{pid}" for pids in processes for pid in islice(pids, _MAX_PROCESSES)):
        with suppress(OSError):  # the process has exited
            root, namespace = os.readlink(f"{process}/root"), os.readlink(f"{process}/ns/mnt")
            viewer = viewers.setdefault(namespace, process)  # its workers may be in a chroot
            for link, path, flags, mount_id in _candidates(process, root):
                mounts = [each for each in table(viewer) if mount_id in {"", each.id}]
                if on_host := _host_path(path, mounts, table(f"{proc}/self"), moving):
                    found.update(_data_directory(process, link, on_host, flags))
    topmost = [a for a in found if not any(a.startswith(f"{b}/") for b in found)]
    return sorted(map(clean, topmost))[:_MAX_DIRECTORIES]


def _candidates(process: str, root: str) -> Iterator[tuple[str, str, int, str]]:
    """Yield the link, path, flags and mount ID of the working directory and each writable file."""
    if (path := os.readlink(f"{process}/cwd")) != root:
        yield "cwd", path, os.O_DIRECTORY, ""
    with os.scandir(f"{process}/fd") as entries:
        numbers = [each.name for each in islice(entries, _MAX_FILES) if int(each.name) > 2]
    for number in numbers:
        with suppress(OSError):  # the file has been closed
            if _may_be_data(path := os.readlink(f"{process}/fd/{number}")):
                words = text_of(f"{process}/fdinfo/{number}").split()  # pos, flags and mnt_id
                if words and (flags := int(words[3], 8)) & (os.O_WRONLY | os.O_RDWR):
                    yield f"fd/{number}", path, flags, words[5]


def _may_be_data(path: str) -> bool:
    return not re.search(_NOT_DATA, path.lower())


def _host_path(path: str, mounts: list[Mount], host: list[Mount], moving: Collection[str]) -> str:
    """Translate a path in a process's `mounts`. Return an empty string unless it stays behind."""
    above = [each for each in reversed(mounts) if _is_inside(path, each.directory)]
    mount = max(above, key=lambda each: len(each.directory), default=None)
    if mount is None or not mount.is_writable or mount.device.startswith(f"{DRBD_MAJOR}:"):
        return ""
    inner = _rebase(path, mount.directory, mount.root)
    views = [each for each in host if each.device == mount.device and _is_inside(inner, each.root)]
    views.sort(key=lambda each: len(each.root))
    paths = [_rebase(inner, each.root, each.directory) for each in views]
    is_local = any(v.kind in _LOCAL or (v.kind, v.directory) == ("overlay", "/") for v in views)
    is_image = mount.directory == "/" and path not in paths
    if not is_local or is_image or any(_is_inside(a, b) for a in paths for b in moving):
        return ""
    return path if path in paths else paths[0]


def _is_inside(path: str, directory: str) -> bool:
    return f"{path}/".startswith(f"{directory.rstrip('/')}/")


def _rebase(path: str, old: str, new: str) -> str:
    return new.rstrip("/") + path.removeprefix(old.rstrip("/"))


def _data_directory(process: str, link: str, path: str, flags: int) -> Iterator[str]:
    is_weak = flags & os.O_DIRECTORY or (flags & os.O_APPEND and flags & os.O_WRONLY)
    if _may_be_data(path) and (path.startswith(_STATE) or not is_weak):
        with suppress(OSError):
            found = os.stat(f"{process}/{link}")
            if stat.S_ISREG(found.st_mode) and found.st_size and found.st_nlink:
                yield os.path.dirname(path)
            elif link == "cwd" and 0 != found.st_uid == os.stat(process).st_uid:
                yield path

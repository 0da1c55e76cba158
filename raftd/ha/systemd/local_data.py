"""`directories`: finds the data that processes keep on this host's own file systems.

The evidence is a file that is open for writing. A working directory could also be a program's
installation, and an append-only file could be a log, so these two count only below /var/lib.

No other file system is accessed. A process's files in /proc can nevertheless wait for its locks.
"""

# ruff: noqa: PTH115, PTH116, PTH120
# The agent polls many paths in /proc and /sys, and a Path for each would cost it CPU time.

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

# These limit the work for a busy unit. Its first processes open their data files early.
_MAX_PROCESSES = 32
_MAX_FILES = 256
_MAX_DIRECTORIES = 4
_STATE = "/var/lib/"
_LOCAL = {"ext2", "ext3", "ext4", "xfs", "btrfs", "zfs", "f2fs", "jfs", "reiserfs", "bcachefs"}
"""The types of file systems that are stored on this host's own disks."""
_TRANSIENT = "logs?|te?mp|pid|locks?|lck"
_NOT_DATA = (
    r"^(?!/)"  # a socket or a pipe, such as socket:[7]
    r"|^/(dev|proc|sys|run)/| \(deleted\)$"
    r"|[/._-](py|[a-z])?caches?([/._-]|$)"
    rf"|/\.?({_TRANSIENT})/"  # a directory's whole name, because audit-log/ can contain a database
    rf"|[/._-]({_TRANSIENT})([._-][^/]*)?$"  # a word in the file's name
    r"|[/._-](prng|entropy|random[._-]seed)[^/]*$"  # a seed for random numbers, which is per host
    r"|[/.]\d{10}$"  # a numbered temporary file, such as a response that a proxy is buffering
    # the files of a container engine, except for its volumes
    r"|/(lib|share)/(docker|containerd|containers)/(?!(storage/)?volumes/)"
)


def directories(
    processes: Iterable[Iterable[int]], units: Iterable[str], proc: str = "/proc"
) -> list[str]:
    """Return the topmost directories with local data, as printable paths on the host.

    `processes` has the PIDs of each unit. The mounts among `units` move with the set."""
    moving = [f"/{unescaped(unit)}" for unit in units if unit.endswith(".mount")]
    mounts_of = cache(read_mounts)
    host = f"{proc}/self"
    # The first process in each mount namespace supplies the mount table. Later ones may be workers
    # in a chroot, whose own tables omit the mounts outside it.
    viewers = {os.readlink(f"{host}/ns/mnt"): host}
    data_directories = set()
    for process in _first_processes(processes, proc):
        with suppress(OSError):  # the process has exited
            root = os.readlink(f"{process}/root")
            namespace = os.readlink(f"{process}/ns/mnt")
            viewer = viewers.setdefault(namespace, process)
            for link, path, flags, mount_id in _candidates(process, root):
                mounts = mounts_of(viewer)
                if mount_id:
                    mounts = [mount for mount in mounts if mount.id == mount_id]
                host_path = _host_path(path, mounts, mounts_of(host), moving)
                if not host_path:
                    continue
                if directory := _data_directory(process, link, host_path, flags):
                    data_directories.add(directory)
    printable = [clean(directory) for directory in _topmost(data_directories)]
    return sorted(printable)[:_MAX_DIRECTORIES]


def _first_processes(processes: Iterable[Iterable[int]], proc: str) -> Iterator[str]:
    """Yield the directories in /proc of the first processes of each unit."""
    for pids in processes:
        for pid in islice(pids, _MAX_PROCESSES):
            yield f"{proc}/{pid}"


def _topmost(paths: Collection[str]) -> list[str]:
    """Return the paths that are not below another one."""
    prefixes = tuple(f"{path}/" for path in paths)
    return [path for path in paths if not path.startswith(prefixes)]


def _candidates(process: str, root: str) -> Iterator[tuple[str, str, int, str]]:
    """Yield the link, path, flags and mount ID of a process's writable files, and of its working
    directory unless that is its `root`. The link is "fd/N" or "cwd", which has no mount ID."""
    working_directory = os.readlink(f"{process}/cwd")
    if working_directory != root:
        yield "cwd", working_directory, os.O_DIRECTORY, ""
    with os.scandir(f"{process}/fd") as entries:
        descriptors = [entry.name for entry in islice(entries, _MAX_FILES)]
    for descriptor in descriptors:
        if int(descriptor) <= 2:  # standard input, output and error
            continue
        with suppress(OSError):  # the file has been closed
            path = os.readlink(f"{process}/fd/{descriptor}")
            if not _may_be_data(path):
                continue
            # The text begins with "pos: N flags: OCTAL mnt_id: ID". It is empty after a close.
            words = text_of(f"{process}/fdinfo/{descriptor}").split()
            if not words:
                continue
            flags = int(words[3], 8)
            if flags & (os.O_WRONLY | os.O_RDWR):
                mount_id = words[5]
                yield f"fd/{descriptor}", path, flags, mount_id


def _may_be_data(path: str) -> bool:
    """Return False if the path looks like that of a log, cache, lock, seed or temporary file."""
    return not re.search(_NOT_DATA, path.lower())


def _host_path(path: str, mounts: list[Mount], host: list[Mount], moving: Collection[str]) -> str:
    """Translate a `path` in a process's `mounts` to the path in the `host`'s mounts. Return an
    empty string unless the file is writable, and would stay on this host's disk in a failover.
    `moving` are the mount points that fail over with the set."""
    # The deepest mount contains the path. Of several on one directory, the last hides the others.
    containing = [mount for mount in reversed(mounts) if _is_inside(path, mount.directory)]
    if not containing:
        return ""
    mount = max(containing, key=lambda candidate: len(candidate.directory))
    if not mount.is_writable or mount.device.startswith(f"{DRBD_MAJOR}:"):
        return ""

    # Find the host's mounts that show the same file. A mount of the whole file system comes first.
    path_in_file_system = _rebase(path, mount.directory, mount.root)
    same_device = [view for view in host if view.device == mount.device]
    views = [view for view in same_device if _is_inside(path_in_file_system, view.root)]
    views.sort(key=lambda view: len(view.root))
    if not any(_is_local(view) for view in views):
        return ""
    host_paths = [_rebase(path_in_file_system, view.root, view.directory) for view in views]
    for host_path in host_paths:
        if any(_is_inside(host_path, directory) for directory in moving):
            return ""
    if path in host_paths:
        return path
    # If the process has a root file system of its own, the file is part of a container's image.
    is_in_image = mount.directory == "/"
    return "" if is_in_image else host_paths[0]


def _is_local(mount: Mount) -> bool:
    """Return whether one of the host's mounts is on its own disks. An overlay counts only as the
    host's root file system, because other overlays typically belong to containers."""
    return mount.kind in _LOCAL or (mount.kind == "overlay" and mount.directory == "/")


def _is_inside(path: str, directory: str) -> bool:
    """Return whether `path` is `directory` or lies below it."""
    return f"{path}/".startswith(f"{directory.rstrip('/')}/")


def _rebase(path: str, old: str, new: str) -> str:
    """Replace the directory `old` at the beginning of `path` with the directory `new`."""
    return new.rstrip("/") + path.removeprefix(old.rstrip("/"))


def _data_directory(process: str, link: str, path: str, flags: int) -> str:
    """Return the directory whose data a result of `_candidates` reveals, or an empty string.
    `path` is the candidate's path on the host."""
    if not _may_be_data(path):
        return ""
    is_append_only = flags & os.O_APPEND and flags & os.O_WRONLY
    is_weak_evidence = flags & os.O_DIRECTORY or is_append_only
    if is_weak_evidence and not path.startswith(_STATE):
        return ""
    with suppress(OSError):  # the file has been closed
        status = os.stat(f"{process}/{link}")
        is_deleted = status.st_nlink == 0
        if stat.S_ISREG(status.st_mode) and status.st_size > 0 and not is_deleted:
            return os.path.dirname(path)
        # A working directory counts only if the process's own user owns it, and is not root.
        if link == "cwd" and status.st_uid != 0 and status.st_uid == os.stat(process).st_uid:
            return path
    return ""

"""`evict`: removes a disk's mounts from other mount namespaces, which would keep it in use."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

from raftd.ha.base.failure import Failure
from raftd.ha.base.mount_table import Mount, read_mounts
from raftd.ha.base.programs import run
from raftd.ha.base.strict_files import list_names

# nsenter would run the namespace's own umount as root, which the namespace's owner can replace.
_UNMOUNT = """import ctypes, os, sys
libc, MNT_DETACH, UMOUNT_NOFOLLOW = ctypes.CDLL(None), 2, 8
if libc.setns(os.open(sys.argv[1], os.O_RDONLY), 0) == 0:
    libc.umount2(sys.argv[2].encode(), MNT_DETACH | UMOUNT_NOFOLLOW)
os._exit(0)"""


def evict(device: str, directory: str, kill: Callable[[str], None]) -> None:
    """Call this after the host has unmounted `device` ("major:minor") from `directory`.

    A namespace that merely inherited the host's mount loses it. The processes of any other
    namespace are killed, because their later writes would silently go to another file system."""
    for pids, is_inherited in _namespaces(device, directory):
        for pid in () if is_inherited else pids:
            kill(pid)
    # Deleting a mount point unmounts it everywhere. Unlike umount, this also works in a namespace
    # that has no process, or that belongs to an unprivileged user.
    with suppress(OSError):
        mount_point = Path(directory)
        mode = mount_point.stat().st_mode
        mount_point.rmdir()
        mount_point.mkdir(mode)
    for pids, is_inherited in _namespaces(device, directory):
        with suppress(Failure):
            if is_inherited:
                namespace = f"/proc/{pids[0]}/ns/mnt"
                run(sys.executable, "-ISc", _UNMOUNT, namespace, directory, timeout_s=10)
        if any(mount.device == device for mount in read_mounts(f"/proc/{pids[0]}")):
            for pid in pids:
                kill(pid)


def all_mounts() -> Iterator[Mount]:
    """Yield the mounts of every mount namespace that has a process."""
    for pids in _processes():
        yield from read_mounts(f"/proc/{pids[0]}")


def _processes() -> list[list[str]]:
    """Return the PIDs in each mount namespace."""
    by_namespace: dict[Path, list[str]] = {}
    for pid in filter(str.isdecimal, list_names(Path("/proc"))):
        with suppress(OSError):
            namespace = Path(f"/proc/{pid}/ns/mnt").readlink()
            by_namespace.setdefault(namespace, []).append(pid)
    return list(by_namespace.values())


def _namespaces(device: str, directory: str) -> Iterator[tuple[list[str], bool]]:
    """Yield the processes of each other namespace with the device, and whether it has only a copy
    of the host's mount. A container may have a volume at the same path, but has another root."""
    own_roots = _root_file_systems(read_mounts())
    for pids in _processes():
        if "1" in pids or str(os.getpid()) in pids:
            continue
        mounts = read_mounts(f"/proc/{pids[0]}")
        disk_mounts = [(mount.root, mount.directory) for mount in mounts if mount.device == device]
        if not disk_mounts:
            continue
        has_host_root = not own_roots.isdisjoint(_root_file_systems(mounts))
        yield pids, has_host_root and disk_mounts == [("/", directory)]


def _root_file_systems(mounts: list[Mount]) -> set[tuple[str, str]]:
    """Return the device and the mounted subdirectory of each mount at "/"."""
    return {(mount.device, mount.root) for mount in mounts if mount.directory == "/"}

"""Finds where a disk is still mounted, and kills the processes that use it."""

from __future__ import annotations

import ctypes
import os
import signal
import struct
from collections.abc import Collection
from contextlib import suppress
from itertools import chain
from typing import NamedTuple

from raftd.ha.base.mount_table import Mount, read_mounts
from raftd.ha.base.plain_files import names_in, text_of
from raftd.ha.local import namespaces

_AT_STATX_DONT_SYNC = 0x4000
_STATX_BYTES = 256
_STATX_DEVICE_OFFSET = 136
"""The position of stx_dev_major and stx_dev_minor in the result of statx(2)."""


class DiskMounts(NamedTuple):
    """Where the file system of one block device is mounted."""

    device: str = ""
    """The file system's device number, as "major:minor". Empty if it is not mounted anywhere."""
    directories: tuple[str, ...] = ()
    """The host's mount points. Without any, only other mount namespaces have the file system."""


def mounts_of(source: str) -> DiskMounts:
    """Find the mounts of the block device with this path. This accesses only /dev and /proc.
    Raises Unreadable."""
    if not source.startswith("/dev/"):
        return DiskMounts()
    path = os.path.realpath(source)

    def is_on_disk(mount: Mount) -> bool:
        return mount.source.startswith("/dev/") and os.path.realpath(mount.source) == path

    host_mounts = read_mounts()
    # A holder calls this every second, so it lists the processes only if the host lacks the mount.
    mount = next(filter(is_on_disk, chain(host_mounts, namespaces.all_mounts())), None)
    if mount is None:
        return DiskMounts()
    directories = [view.directory for view in host_mounts if view.device == mount.device]
    return DiskMounts(mount.device, tuple(directories))


def clear_disk(source: str, directory: str, set_directories: Collection[str]) -> None:
    """Kill the processes that use a set's shared disk, which is or was mounted on `directory`.
    If the host has unmounted the disk, also remove it from other mount namespaces.

    Nothing is killed if the host also mounts the file system outside the `set_directories`, because
    it may then be the root file system."""
    device, directories = mounts_of(source)
    inside = tuple(f"{mount_point}/" for mount_point in set_directories)
    if not device or not all(f"{mount_point}/".startswith(inside) for mount_point in directories):
        return
    major, minor = device.split(":")
    kill_users(int(major), int(minor))
    if not directories:
        namespaces.evict(device, directory, kill_process)


def kill_users(major: int, minor: int) -> None:
    """Send SIGKILL to every process that uses the file system on a device, in any mount namespace.
    A process that waits for frozen I/O does not exit yet, but never runs its own code again."""
    statx = ctypes.CDLL(None).statx
    status = ctypes.create_string_buffer(_STATX_BYTES)

    def is_on_device(path: str) -> bool:
        # stat(2) could wait indefinitely for an unrelated network file system.
        if statx(-1, path.encode(), _AT_STATX_DONT_SYNC, 0, status) != 0:
            return False
        return struct.unpack_from("II", status, _STATX_DEVICE_OFFSET) == (major, minor)

    def has_open(pid: str) -> bool:
        links = ["cwd", "root"]
        links += [f"fd/{descriptor}" for descriptor in names_in(f"/proc/{pid}/fd")]
        return any(is_on_device(f"/proc/{pid}/{link}") for link in links)

    def has_mapped(pid: str) -> bool:
        return f" {major:02x}:{minor:02x} " in text_of(f"/proc/{pid}/maps")

    spared_or_killed = {"1", str(os.getpid())}
    for uses_disk in (has_open, has_mapped):
        # A user may have forked during the search, so the search repeats until it finds nothing.
        while True:
            candidates = set(names_in("/proc")) - spared_or_killed
            users = [pid for pid in candidates if pid.isdecimal() and uses_disk(pid)]
            if not users:
                break
            spared_or_killed.update(users)
            for pid in users:
                kill_process(pid)


def kill_process(pid: str) -> None:
    program = text_of(f"/proc/{pid}/comm").strip()
    with suppress(OSError):
        os.kill(int(pid), signal.SIGKILL)
        print(f"<4>killed {program!a} (process {pid}), which used the disk", flush=True)

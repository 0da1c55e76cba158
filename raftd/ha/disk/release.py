"""Takes a disk away from its users: `demote` normally, and `abandon` while its I/O is frozen."""

# ruff: noqa: PLC0415 - a move waits for `demote`, which rarely needs more than drbdsetup

from __future__ import annotations

import os
import signal
import struct
from collections.abc import Callable
from contextlib import suppress

from raftd.ha.base.failure import Failure
from raftd.ha.base.mount_table import read_mounts
from raftd.ha.base.plain_files import DRBD_MAJOR, names_in, text_of
from raftd.ha.disk import namespaces, nfs
from raftd.ha.disk.clock import Clock
from raftd.ha.disk.copy import Copy
from raftd.ha.disk.drbd import Drbd, run
from raftd.workloads import disk_rules as rules

_ATTEMPTS = 20
_AT_STATX_DONT_SYNC = 0x4000
_STATX_BYTES = 256
_STATX_DEVICE_OFFSET = 136
"""The position of stx_dev_major and stx_dev_minor in the result of statx(2)."""


def demote(copy: Copy, clock: Clock) -> None:
    """Make this host secondary. Kill the processes that keep the disk busy, because the peer cannot
    take over until they have exited. Raises Failure."""
    for attempt in range(1, _ATTEMPTS + 1):
        view = copy.read_view()
        if not view.primary:
            nfs.finish(copy)
            return
        if view.frozen:
            raise Failure("I/O is frozen: the replica daemon will release the disk")
        try:
            Drbd(copy).setup("secondary")
        except Failure:
            if attempt == _ATTEMPTS:
                raise
            kill_users(DRBD_MAJOR, copy.minor)
            clock.sleep(0.1)
            nfs.evict(copy, attempt)
            _unmount(copy)


def _unmount(copy: Copy) -> None:
    """Unmount the disk on the host, or in other namespaces if the host no longer has it."""
    device = f"{DRBD_MAJOR}:{copy.minor}"
    directories = [mount.directory for mount in read_mounts() if mount.device == device]
    for each in reversed(directories):
        with suppress(Failure):  # Any user can lock the table that umount would update.
            run("umount", "--no-mtab", "--recursive", each, timeout_s=10)
    if not directories:
        namespaces.evict(device, copy.record.directory, _kill)


def abandon(copy: Copy, kill_set: Callable[[], None]) -> None:
    """End a freeze without acknowledging the frozen writes. Each step can be repeated. Afterwards,
    all I/O fails until the resource has been taken down. Raises Failure."""
    drbd = Drbd(copy)

    def kill() -> None:
        kill_set()
        kill_users(DRBD_MAJOR, copy.minor)
        nfs.silence(copy)

    def disconnect() -> None:
        if copy.read_view().link != rules.STANDALONE:
            drbd.disconnect()

    def detach() -> None:
        if copy.read_view().is_good:
            copy.mark("abandoned")
        drbd.setup("detach", "--force")

    def resume() -> None:
        drbd.setup("resume-io")

    steps = {"kill": kill, "disconnect": disconnect, "detach": detach, "resume": resume}
    for step in rules.ABANDONING:
        steps[step]()


def kill_users(major: int, minor: int) -> None:
    """Send SIGKILL to every process that uses the file system on a device, in any mount namespace.
    A process that waits for frozen I/O does not exit yet, but never runs its own code again."""
    import ctypes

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
                _kill(pid)


def _kill(pid: str) -> None:
    program = text_of(f"/proc/{pid}/comm").strip()
    with suppress(OSError):
        os.kill(int(pid), signal.SIGKILL)
        print(f"<4>killed {program!a} (process {pid}), which used the disk", flush=True)

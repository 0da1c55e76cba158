"""Takes a disk away from its users: `demote` normally, and `abandon` while its I/O is frozen."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

from raftd.ha.base.failure import Failure
from raftd.ha.base.mount_table import read_mounts
from raftd.ha.base.plain_files import DRBD_MAJOR
from raftd.ha.disk import nfs
from raftd.ha.disk.clock import Clock
from raftd.ha.disk.copy import Copy
from raftd.ha.disk.drbd import Drbd, run
from raftd.ha.local import namespaces
from raftd.ha.local.disk_processes import kill_process, kill_users
from raftd.workloads import disk_rules as rules

_ATTEMPTS = 20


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
        namespaces.evict(device, copy.record.directory, kill_process)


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

"""`Monitor`: watches a copy's backing device and files for the replica daemon.

The daemon must keep running while a device hangs or I/O is frozen. Only child processes therefore
read the backing device or the disk's file system, and the daemon never waits for them.
"""

from __future__ import annotations

import math
from contextlib import suppress

from raftd.ha.base.background import Background, Task
from raftd.ha.base.failure import Failure
from raftd.ha.base.plain_files import numbers_in, remove
from raftd.ha.disk import contents
from raftd.ha.disk import copy as copies
from raftd.ha.disk.clock import Clock
from raftd.ha.disk.copy import Copy
from raftd.ha.disk.drbd import PROGRAM, run
from raftd.workloads import disk_rules as rules
from raftd.workloads.disk_rules import View
from raftd.workloads.disks import MEASURING, Report

SUSPECT_S, STALLED_S = 5.0, 30.0
"""A device that completes nothing is left alone after SUSPECT_S, and reported after STALLED_S."""
_LINKS_S, _DAY_S = 3600.0, 86400.0
_BLOCK_BYTES = 4096
_COMPLETED, _IN_FLIGHT = (0, 4, 11), 8
"""Fields of a device's `stat` file. Reads, writes and discards count as progress. The flush that
precedes a write does not, because it may succeed on a device that hangs."""


class Monitor:
    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._progress: list[int | None] = []
        """The counters of completed requests."""
        self._waiting_since = math.inf
        """Since when requests have been pending without any progress."""
        self._device, self._files = Background(clock.now), Background(clock.now)
        self._scan: Task[list[int] | None] | None = None
        self._scan_at = 0.0
        self._scan_delay_s = 0.1
        """It grows quickly, because each attempt to read a bad sector may stall the service."""
        self._size: Task[int] | None = None
        self._links: Task[str] | None = None
        self._size_at = self._links_at = 0.0

    def poll_device(self, copy: Copy, view: View) -> bool:
        """Return whether the backing device seems to hang, and tell the fence-peer handler."""
        now, counters = self._clock.now(), copy.counters()
        stat = dict(enumerate(numbers_in(f"{copies.SYS}/class/block/{copy.kernel_name()}/stat")))
        # DRBD's counters work even if the device's `iostats` are switched off.
        progress = [*map(stat.get, _COMPLETED), counters.get("dr"), counters.get("dw")]
        # A suspended device counts no request as in flight. DRBD's count of local requests includes
        # those that it holds back because of the peer.
        may_wait_for_peer = view.frozen or counters.get("pe")
        if not counters.get("lo") or (may_wait_for_peer and not stat.get(_IN_FLIGHT)):
            self._waiting_since = math.inf
        elif progress != self._progress or self._waiting_since > now:
            self._waiting_since = now
        self._progress = progress
        if is_stalled := now >= self._waiting_since + SUSPECT_S:
            copy.mark("stalled")
        else:
            copy.unmark("stalled")
        return is_stalled

    def guard_resync(self, copy: Copy, view: View) -> None:
        """After the source of a resync has failed, pause replication until all of its device is
        readable. Each attempt would otherwise detach the only good copy, and stop the service."""
        file, block, now = copy.saved("unreadable"), copy.unreadable_block(), self._clock.now()
        if view.is_good and view.is_peer_good:
            self._scan, self._scan_delay_s = None, 0.1
            if block is not None:
                remove(file)
        elif view.disk == rules.DISKLESS:
            self._scan = None
            if view.is_connected and view.peer_disk == rules.INCONSISTENT and block is None:
                copies.write_file(file, "-1")
                self._delay_scan(30)
        elif block is None:
            self._scan = None
        elif self._scan is None:
            if now >= self._scan_at and not self._device.is_busy:
                self._scan = self._device.start(lambda: _bad_blocks(copy, max(0, block)))
        elif self._scan.is_done:
            scan, self._scan = self._scan, None
            if (found := scan.result()) == []:
                remove(file)
            else:
                self._delay_scan(10)
                copies.write_file(file, str(found[0] if found else block))

    def _delay_scan(self, factor: float) -> None:
        self._scan_delay_s = min(self._scan_delay_s * factor, _DAY_S)
        self._scan_at = self._clock.now() + self._scan_delay_s

    def complete(self, report: Report, copy: Copy, *, is_blank: bool) -> Report:
        """Return the previous report with the latest observations."""
        errors = numbers_in(f"{copies.SYS}/fs/ext4/drbd{copy.minor}/errors_count")
        block = copy.unreadable_block()
        return report._replace(
            stalled=self._clock.now() >= self._waiting_since + STALLED_S,
            resync_paused=copy.is_resync_paused(),
            bad_block=-1 if block is None else block,
            file_system_errors=sum(errors),
            directory_bytes=self._directory_bytes(copy, report) if is_blank else MEASURING,
            outside_link=self._outside_link(copy, report, is_mounted=bool(errors)),
        )

    def _directory_bytes(self, copy: Copy, report: Report) -> int:
        now, known = self._clock.now(), report.directory_bytes
        if self._size is None and now >= self._size_at:
            self._size = self._files.start(lambda: contents.size_bytes(copy.record.directory))
            self._size_at = now
            self._files.worker.join(0.1)
        if self._size is not None and self._size.is_done:
            with suppress(OSError):
                known = self._size.result()
            # The pause grows with the duration, so that a large directory is rarely measured.
            duration_s = self._clock.now() - self._size_at
            self._size = None
            self._size_at = now + 20 * duration_s
        return known if known >= 0 else MEASURING

    def _outside_link(self, copy: Copy, report: Report, *, is_mounted: bool) -> str:
        now = self._clock.now()
        if not is_mounted:  # A service that is starting should have the disk to itself.
            self._links, self._links_at = None, now + 60
            return ""
        if now >= self._links_at and not (self._files.is_busy or report.view.frozen):
            self._links = self._files.start(lambda: run(PROGRAM, "links", copy.name).strip())
            self._links_at = now + _LINKS_S
        with suppress(Failure, OSError):
            return self._links.result() if self._links else ""
        return report.outside_link


def _bad_blocks(copy: Copy, first: int) -> list[int] | None:
    """Read the backing device at half speed, up to the first bad block. Return None on failure."""
    options = ("-b", str(_BLOCK_BYTES), "-c", "1024", "-d", "100", "-e", "1")
    blocks = map(str, (copy.size_bytes() // _BLOCK_BYTES - 1, first))
    with suppress(Failure):
        return [*map(int, run("badblocks", *options, copy.path, *blocks, timeout_s=None).split())]
    return None

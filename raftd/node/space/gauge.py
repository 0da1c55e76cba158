"""`Gauge` measures this node's room in a thread, and frees space when little is left."""

from __future__ import annotations

import logging
import os
from collections.abc import Callable
from pathlib import Path

import trio

from raftd.node.admin.data_size import part_sizes
from raftd.node.applying.snapshots import RETRY_INTERVAL, SnapshotFailed, Snapshots
from raftd.node.core import Core
from raftd.node.space.reserve import COPIES, FileSystem, Usage
from raftd.state_machine.state_machine import StateLost
from raftd.wire.client_messages import Room

log = logging.getLogger("raftd.node")

Meter = Callable[[Path], FileSystem]
"""Measures the file system of a directory. It runs in a thread, and raises OSError."""

TIMEOUT_S = 0.2
"""The longest time that a caller waits for a measurement."""
_ATTEMPTS = 3


def measure_file_system(directory: Path) -> FileSystem:
    """The `Meter` for real disks."""
    blocks = os.statvfs(directory)
    return FileSystem(
        total_bytes=blocks.f_blocks * blocks.f_frsize,
        free_bytes=blocks.f_bavail * blocks.f_frsize,
        free_inodes=blocks.f_favail if blocks.f_files else None,
    )


class Gauge:
    """Without a `meter`, the room stays unknown. A hung disk blocks only one thread."""

    def __init__(self, core: Core, snapshots: Snapshots, meter: Meter | None) -> None:
        self._core = core
        self._snapshots = snapshots
        self._meter = meter
        self.has_meter = meter is not None
        self.room: Room | None = None
        """The result of the last measurement, or None if the room is unknown."""
        self.usage: Usage | None = None
        """The figures from which `room` was computed."""
        self._file_system: FileSystem | None = None
        """The last result of the meter. It is known even if the state cannot be measured."""
        self._measured = trio.Event()
        self._measured.set()
        self._used_when_short: int | None = None
        """The store's smallest size since this node has run out of room and puts are refused."""
        self.puts_index = 0
        """The last entry at which a leader was known to accept ordinary puts."""
        self._measured_puts_index = 0
        """How far towards `puts_index` the last measurement reached."""
        self._takes_snapshot = False

    @property
    def is_full(self) -> bool:
        """Whether the last measurement found so little space that the next writes may fail."""
        disk = self._file_system
        if disk is None or not disk.total_bytes:
            return False
        return disk.usable_bytes(self._core.disk.supply.segment_bytes) <= 0

    async def measure(self) -> Room | None:
        """Measure the room, and return it. If the disk is slow, return the previous result."""
        if self._meter is not None and self._measured.is_set():
            self._measured = trio.Event()
            self._core.scheduler.in_task(self._measure, self._meter)
        with trio.move_on_after(TIMEOUT_S):
            await self._measured.wait()
        return self.room

    async def _measure(self, meter: Meter) -> None:
        try:
            usage = await self._core.scheduler.in_thread(self._settled_usage, meter)
        except StateLost:
            raise
        except OSError:
            usage = None
        if usage is None or not usage.file_system.total_bytes:
            self.room = self.usage = None
            self._core.disk.supply.conserves = False
        else:
            self.usage = usage
            self.room = self._room_in(usage)
            self._conserve(usage)
        self._measured.set()

    def _settled_usage(self, meter: Meter) -> Usage:
        """Measure again if a large file was created or deleted during the measurement."""
        for _ in range(_ATTEMPTS):
            before = self._file_system = meter(self._core.disk.path)
            usage = self._usage(meter)
            change = abs(usage.file_system.free_bytes - before.free_bytes)
            if change <= usage.margin_bytes // 16:
                break
        return usage

    def _usage(self, meter: Meter) -> Usage:
        disk = self._core.disk
        state = self._core.machine.size()
        parts = part_sizes(disk.path)
        snapshot_bytes = min(disk.snapshot.size, parts["snapshots"])
        return Usage(
            file_system=meter(disk.path),
            state=state,
            log_bytes=parts["log"],
            segment_bytes=disk.supply.segment_bytes,
            snapshot_bytes=snapshot_bytes,
            unfinished_bytes=parts["snapshots"] - snapshot_bytes,
        )

    def _room_in(self, usage: Usage) -> Room:
        used_bytes = usage.state.used_bytes
        small_bytes = usage.room_bytes
        if usage.room_bytes > 0:
            self._used_when_short = None
        elif self._measured_puts_index < self.puts_index:
            # The other voters had room for the new entries. If one of them stops, its services must
            # still be able to fail over.
            self._used_when_short = used_bytes
            small_bytes = 0
        else:
            # Only the store's own growth counts against small writes. Otherwise another program
            # that takes a part of the reserve would stop the locks.
            if self._used_when_short is None or used_bytes < self._used_when_short:
                self._used_when_short = used_bytes
            growth = used_bytes - self._used_when_short
            small_bytes = max(small_bytes, -COPIES * growth)
        self._measured_puts_index = min(usage.state.applied_index, self.puts_index)
        # Updates, leased keys and locks each add a quarter of the margin to the previous limit.
        return Room(
            applied_index=usage.state.applied_index,
            put_bytes=usage.room_bytes,
            leased_bytes=small_bytes + usage.margin_bytes // 2,
            lock_bytes=small_bytes + 3 * usage.margin_bytes // 4,
            margin_bytes=usage.margin_bytes,
            is_tight=usage.is_tight,
            excess_bytes=usage.excess_bytes,
            free_bytes=usage.file_system.usable_bytes(usage.segment_bytes),
        )

    def _conserve(self, usage: Usage) -> None:
        """Keep the logs and the snapshot within the sizes that the reserve allows for."""
        self._core.machine.limit_checkpoints(usage.checkpoint_bytes)
        self._core.disk.supply.conserves = usage.is_tight
        can_free = usage.wants_snapshot or (usage.is_tight and self._core.disk.is_short)
        if can_free and not self._takes_snapshot and not self._snapshots.taking.locked():
            self._takes_snapshot = True
            self._core.scheduler.in_task(self._take_snapshot)

    async def _take_snapshot(self) -> None:
        """Take a snapshot. `Snapshots.run` does not, because a refused put causes no progress."""
        try:
            await self._snapshots.take()
        except SnapshotFailed as error:
            log.warning("cannot take a snapshot: %s", error)
            await trio.sleep(RETRY_INTERVAL)
        self._takes_snapshot = False

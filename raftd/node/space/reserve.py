"""Computes a node's room beyond its reserve from a `Usage`. All sizes are in bytes.

The reserve has these parts. docs/reference/limits.md describes them for administrators.

* A new snapshot, which exists beside the previous one until it is complete.
* The deletion of all keys. A deletion first adds to the history, and writes each page twice. If the
  store consists of long keys without values, it needs 2.5 times the store's size. It can also use
  the space of the new snapshot, because a snapshot that does not fit fails harmlessly.
* The log and SQLite's write-ahead log. They grow and shrink in cycles, so they count with the
  largest size that they reach while space is tight.
"""

from __future__ import annotations

from bisect import bisect_left

import msgspec
from msgspec.structs import replace

from raftd.state_machine.state_machine import StateSize
from raftd.storage.supply import SMALL

COPIES = 6
"""The most room that one more byte in the store takes: once each in the log, the state and the
snapshot, and three times in the reserve."""
_LOG_SEGMENTS = 3
"""The active segment, the spare one, and a full one that the next snapshot deletes."""
_MAX_DELETION_BYTES = 1 << 30
"""One command deletes at most 65,535 keys, so a larger store is deleted in several steps."""
MAX_MARGIN_BYTES = 128 << 20
_MAX_SMALL_STORE_BYTES = 16 << 20
_MIN_INODES = 4
"""For a log segment, a snapshot, and the temporary files of small documents."""


def next_room_bytes(room_bytes: int, margin_bytes: int) -> int:
    """Return the room that would be a clear improvement on `room_bytes`: twice as much, or enough
    to be ample, and at least an eighth of the margin more than nothing."""
    room_bytes = max(0, room_bytes)
    return room_bytes + max(margin_bytes // 8, min(room_bytes, margin_bytes - room_bytes))


class FileSystem(msgspec.Struct, frozen=True):
    total_bytes: int
    """0 if the file system does not report its size."""
    free_bytes: int
    free_inodes: int | None = None
    """None if the file system has no fixed number of them."""

    @property
    def margin_bytes(self) -> int:
        """The part of the reserve for SQLite's write-ahead log and for small writes."""
        return min(self.total_bytes // 8, MAX_MARGIN_BYTES)

    def usable_bytes(self, segment_bytes: int) -> int:
        """Return the free space beyond the least that a node needs to keep working: a small log
        segment, and a little for the state. The disk is full unless the result is positive."""
        least_bytes = min(segment_bytes // SMALL, self.margin_bytes) + self.margin_bytes // 16
        has_inodes = self.free_inodes is None or self.free_inodes >= _MIN_INODES
        return (self.free_bytes if has_inodes else 0) - least_bytes


class Usage(msgspec.Struct, frozen=True):
    """What one node occupies, and what is left on its file system."""

    file_system: FileSystem
    state: StateSize
    log_bytes: int
    segment_bytes: int
    snapshot_bytes: int
    unfinished_bytes: int
    """The size of snapshots that are being written. They are already using the reserve."""

    @property
    def own_bytes(self) -> int:
        """The size of this node's data files."""
        state = self.state
        state_bytes = state.used_bytes + state.free_bytes + state.wal_bytes - state.unwritten_bytes
        return state_bytes + self.log_bytes + self.snapshot_bytes + self.unfinished_bytes

    @property
    def other_bytes(self) -> int:
        """The part of the file system that is neither free nor used by this node."""
        unavailable = self.file_system.total_bytes - self.file_system.free_bytes
        return max(0, unavailable - self.own_bytes)

    @property
    def margin_bytes(self) -> int:
        return self.file_system.margin_bytes

    @property
    def checkpoint_bytes(self) -> int:
        """The interval between checkpoints that keeps the write-ahead log within the margin."""
        return self.file_system.total_bytes // 32

    @property
    def small_store_bytes(self) -> int:
        """A store up to this size is not what fills the disk, so it needs no reserve."""
        return min(self.file_system.total_bytes // 16, _MAX_SMALL_STORE_BYTES)

    @property
    def beyond_reserve_bytes(self) -> int:
        """The space beyond the reserve. It is negative if a part of the reserve is missing."""
        state = self.state
        for_files = self.file_system.free_bytes + self.unfinished_bytes
        for_files -= state.unwritten_bytes
        for_files -= max(0, _LOG_SEGMENTS * self.segment_bytes - self.log_bytes)
        for_files -= max(0, self.margin_bytes - state.wal_bytes)

        snapshot_growth = max(0, state.used_bytes - self.snapshot_bytes)
        new_snapshot = state.used_bytes
        deletion = min(2 * state.used_bytes, _MAX_DELETION_BYTES)
        for_store = for_files + state.free_bytes - snapshot_growth - new_snapshot - deletion
        # SQLite's free pages are room for keys, but neither log can be written into them.
        return min(for_store, for_files)

    @property
    def room_bytes(self) -> int:
        """The room that clients' puts may take."""
        while_small = COPIES * (self.small_store_bytes - self.state.used_bytes)
        if while_small <= 0:
            return self.beyond_reserve_bytes
        return max(self.beyond_reserve_bytes, while_small)

    @property
    def is_near_reserve(self) -> bool:
        return self.beyond_reserve_bytes < self.margin_bytes

    @property
    def is_tight(self) -> bool:
        """Whether puts may soon be refused, so that the node should free what it can."""
        return self.is_near_reserve and self.state.used_bytes > self.small_store_bytes // 2

    @property
    def wants_snapshot(self) -> bool:
        """Whether space is needed, and a new snapshot would be much smaller than the current."""
        saving = self.snapshot_bytes - self.state.used_bytes
        return self.is_near_reserve and saving > self.margin_bytes // 8

    @property
    def excess_bytes(self) -> int:
        """By how much the store must shrink to give puts clearly more room. It is 0 if the room is
        ample, and more than the store's size if even an empty store would not help."""
        if self.room_bytes > 3 * self.margin_bytes:
            return 0
        wanted_bytes = next_room_bytes(self.room_bytes, self.margin_bytes)
        amounts = range(self.state.used_bytes + 1)
        return bisect_left(amounts, True, key=lambda n: self._shrunk(n).room_bytes > wanted_bytes)

    def _shrunk(self, freed_bytes: int) -> Usage:
        """Return the usage after the store has shrunk, and after the snapshot that this causes."""
        used_bytes = self.state.used_bytes - freed_bytes
        free_bytes = self.state.free_bytes + freed_bytes
        usage = replace(
            self, state=replace(self.state, used_bytes=used_bytes, free_bytes=free_bytes)
        )
        disk = self.file_system
        if not usage.wants_snapshot or disk.free_bytes < used_bytes:
            return usage
        disk = replace(disk, free_bytes=disk.free_bytes + self.snapshot_bytes - used_bytes)
        return replace(usage, file_system=disk, snapshot_bytes=used_bytes)

"""`Disk`: a running node's interface to its data directory. Call it from worker threads.

`Disk.open` locks the directory, checks all of it, and finishes what a crash interrupted. Then
`save` makes term, vote and entries durable, and `adopt_snapshot` and `install_snapshot` a snapshot.
`compact` frees the space of the entries that the snapshot covers.

All methods are thread-safe. Those that change hard state and log (`save`, `install_snapshot`,
`close`) wait for each other.

After a failed write or fsync, the contents of the disk are unknown, and a second fsync could
falsely report success. All further calls therefore raise StorageFailed, and the next start recovers
from what is actually on disk. A full disk is different: DiskFull means that nothing has changed,
and a later call may succeed.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

import msgspec

from raftd.raft.configuration import Configuration
from raftd.raft.log import Entry, EntryType
from raftd.raft.persistent import HardState, SnapshotMetadata
from raftd.reports import SegmentInfo
from raftd.storage import losses
from raftd.storage.change import DirectoryChange, DiskHealth
from raftd.storage.cluster_id import CLUSTER_ID_BYTES
from raftd.storage.damage import Damage
from raftd.storage.directory import (
    Closed,
    Directory,
    Identity,
    NodeDocument,
    PeerIdentity,
    Standing,
    membership_index,
    new_node_id,
    starts,
)
from raftd.storage.errors import (
    DirectoryDamaged,
    DirectoryLocked,
    DirectoryMismatch,
    DiskFull,
    NotInLog,
    SnapshotRejected,
    StorageError,
    StorageFailed,
    storage_errors,
)
from raftd.storage.files import REAL_FILES, Files, RealFiles
from raftd.storage.opening import LastApplied, Opened, no_snapshot, open_directory
from raftd.storage.segment import MAX_SEGMENT, MIN_SEGMENT, SECTOR
from raftd.storage.set_aside import SetAside
from raftd.storage.snapshots import SnapshotReader
from raftd.storage.supply import SegmentSupply
from raftd.storage.verification import Verification

__all__ = [
    "DirectoryDamaged",
    "DirectoryLocked",
    "DirectoryMismatch",
    "Disk",
    "DiskFull",
    "Files",
    "Identity",
    "NotInLog",
    "PeerIdentity",
    "RealFiles",
    "SegmentInfo",
    "SnapshotReader",
    "SnapshotRejected",
    "Standing",
    "StorageError",
    "StorageFailed",
    "membership_index",
    "starts",
]

NEWER = 2
"""The format of a directory whose log may have FEATURES or CHECK entries."""


class Disk:
    """An open data directory. `identity`, `recovered` and `was_clean` do not change.

    The node starts from `recovered`. `notes` has a log message for each action of the recovery.
    `was_clean` means that the previous run closed the directory cleanly.
    """

    def __init__(self, files: Files, opened: Opened) -> None:
        """Use `open` instead."""
        self._files = files
        self._directory = opened.directory
        self._document = opened.document
        self._hard_state = opened.hard_state
        self._snapshots = opened.snapshots
        self._wal = opened.wal
        self._peers = opened.peers
        self._standing = opened.standing
        self._health = DiskHealth()
        self._writing = threading.Lock()
        self._peers_lock = threading.Lock()
        self._saving = DirectoryChange(self._health, "write to", opened.directory.path)
        self.identity = opened.document.identity
        self.notes = opened.notes
        self.was_clean = opened.was_clean
        self.recovered = opened.recovered
        self.on_damage: Callable[[Damage], object] = bool
        """Called in the reading thread when a read of the log or the snapshot finds corruption."""

    @classmethod
    def open(
        cls,
        directory: Path,
        *,
        name: str,
        cluster_id: bytes,
        initial: Configuration,
        membership_index: int = 0,
        segment_bytes: int = 64 << 20,
        tail_bytes: int = 16 << 20,
        last_applied: LastApplied = lambda: 0,
        files: Files = REAL_FILES,
    ) -> Disk:
        """Open the data directory of node `name`, or create a new one.

        `cluster_id` (16 bytes), `initial` and `membership_index` are used only for a new one.
        `segment_bytes` (at least 4096) is the size of new segments. `recovered.tail` has at most
        `tail_bytes`, and at most START_TAIL_BYTES. `last_applied` is called once, before anything
        is changed: it opens the state machine and returns the last index that was applied.

        Raises DirectoryLocked, DirectoryMismatch, DirectoryDamaged, DiskFull, StorageFailed.
        """
        if not MIN_SEGMENT <= segment_bytes <= MAX_SEGMENT:
            raise ValueError(f"a segment has {MIN_SEGMENT} to {MAX_SEGMENT} bytes")
        if len(cluster_id) != CLUSTER_ID_BYTES:
            raise ValueError(f"a cluster id has {CLUSTER_ID_BYTES} bytes")
        segment_bytes -= segment_bytes % SECTOR
        with storage_errors("open", directory, raise_disk_full=True):
            locked = Directory(files, directory)
            try:
                identity = Identity(name, new_node_id(membership_index, files), cluster_id, 0)
                new = NodeDocument(identity, initial, migrated=True)
                opened = open_directory(files, locked, new, segment_bytes, tail_bytes, last_applied)
                return cls(files, opened)
            except BaseException:
                locked.close()
                raise

    @property
    def path(self) -> Path:
        """The data directory."""
        return self._directory.path

    @property
    def known_peers(self) -> Mapping[str, PeerIdentity]:
        """The peers that were remembered, by name. `remember_peer` replaces this mapping."""
        return self._peers

    @property
    def standing(self) -> Standing:
        """What other members have told this node about its own membership."""
        return self._standing

    @property
    def initial(self) -> Configuration:
        """The members with which the cluster started, as far as this directory knows."""
        return self._document.initial

    @property
    def document(self) -> NodeDocument:
        return self._document

    @property
    def first_index(self) -> int:
        """The log's first index on disk. The snapshot may cover it."""
        return self._wal.first_index

    @property
    def last_index(self) -> int:
        return self._wal.last_index

    @property
    def used_bytes(self) -> int:
        """How many bytes of the log's files are in use."""
        return self._wal.used_bytes

    @property
    def size_bytes(self) -> int:
        """How many bytes the log's files and the snapshot take on disk."""
        return self._wal.size_bytes + self.snapshot.size

    @property
    def snapshot(self) -> SnapshotMetadata:
        """The newest snapshot. If there is none, it has index 0 and the initial members."""
        return self._snapshots.newest or no_snapshot(self._document)

    @property
    def snapshot_file(self) -> Path | None:
        return self._snapshots.file

    @property
    def is_short(self) -> bool:
        """Whether disk space is so low that a snapshot should be taken now to free log segments."""
        return self._wal.is_short

    @property
    def supply(self) -> SegmentSupply:
        """The source of the log's new segments."""
        return self._wal.supply

    @property
    def spare_wanted(self) -> bool:
        """Whether to call `prepare_spare`. Otherwise a save must wait for a new segment."""
        return self._wal.spare_wanted

    def remember_peer(self, name: str, node_id: bytes, incarnation: int) -> None:
        """Save the identity of a peer; durable on return. Raises DiskFull, StorageFailed."""
        with self._peers_lock, self._changing("write", self._directory.path):
            known = PeerIdentity(node_id, incarnation)
            if self._peers.get(name) != known:
                peers = {**self._peers, name: known}
                self._directory.store_peers(peers)
                self._peers = peers

    def note_standing(self, standing: Standing) -> None:
        """Save `standing`; durable on return. Raises DiskFull, StorageFailed."""
        with self._peers_lock, self._changing("write", self._directory.path):
            if self._standing != standing:
                self._directory.store_standing(standing)
                self._standing = standing

    def save(self, hard_state: HardState | None, entries: Sequence[Entry]) -> None:
        """Make the hard state durable, then the entries, with one write and one fdatasync each.

        The entries must be contiguous. They replace all entries in the log from their first index
        on. Raises StorageFailed, or DiskFull: then the log is as before, but the hard state may
        have been saved. It is safe to save it again.
        """
        with self._writing, self._saving:
            if hard_state is not None:
                self._hard_state.save(hard_state)
            if entries:
                if self._document.format < NEWER and any(
                    entry.type > EntryType.CONFIGURATION for entry in entries
                ):
                    self._raise_format(NEWER)
                assert entries[-1].term <= self._hard_state.value.current_term, "term not saved"
                self._wal.append(entries)

    def read(self, first: int, last: int, max_bytes: int) -> list[Entry]:
        """Return saved entries from `first` to at most `last`: at most `max_bytes`, but at least
        one.

        Raises NotInLog if there is none at `first`, DirectoryDamaged if the file has changed, or
        StorageFailed. The disk remains usable.
        """
        with self._reading(self._directory.wal):
            return self._wal.read(first, last, max_bytes)

    def segments(self) -> list[SegmentInfo]:
        """Describe the log's segment files, oldest first."""
        return self._wal.segments()

    def losses(self) -> Iterator[str]:
        """Describe the real files that were deleted, replaced or truncated. Raises OSError."""
        yield from self._wal.losses()
        yield from self._hard_state.losses()
        yield from losses.of_directory(self._directory, self.identity)
        if (newest := self._snapshots.newest) is not None:
            found = [*losses.of_snapshot(REAL_FILES, self._directory.snapshots, newest)]
            yield from found if self._snapshots.newest is newest else ()

    def verification(self) -> Verification:
        """Prepare a check of the files that a start needs. This call accesses no file."""
        return Verification(
            self._files,
            directory=self._directory,
            hard_state=self._hard_state,
            wal=self._wal,
            snapshots=self._snapshots,
            no_save=self._writing,
            health=self._health,
        )

    def rewrite_small_files(self, files: Collection[Path]) -> None:
        """Write the hard state and the documents among `files` again, from memory. All other
        files are ignored. Raises DiskFull, StorageFailed."""
        directory = self._directory
        with self._peers_lock, self._changing("write", directory.path):
            if directory.path / "peers" in files:
                directory.store_peers(self._peers)
            if directory.path / "standing" in files:
                directory.store_standing(self._standing)
        with self._writing, self._saving:
            if directory.path / "node-id" in files:
                directory.store(self._document)
            if directory.hard_state in files:
                self._hard_state.repair()

    def retire_segments(self, files: Collection[Path]) -> int:
        """Stop appending to the segments at `files`. Returns the index up to which `compact` must
        be called to delete them. Raises DiskFull, StorageFailed."""
        with self._writing, self._saving:
            return self._wal.retire(files)

    def set_aside(self, unix_time: float) -> SetAside:
        """Prepare a directory for data that will be discarded. This call accesses no file."""
        return SetAside(self._files, self._snapshots, self.path, unix_time)

    def replaceable_files(self) -> list[Path]:
        """Return the files that a new snapshot can replace: the snapshot, and all segments but the
        active one. This call accesses no file."""
        files = [segment.path for segment in self._wal.segments_in_use()[:-1]]
        if (snapshot := self.snapshot_file) is not None:
            files += [snapshot, snapshot.with_suffix(".meta")]
        return files

    def prepare_spare(self) -> None:
        """Preallocate the log's next segment. Raises DiskFull, StorageFailed."""
        with self._changing("create a log segment in", self._directory.wal):
            self._wal.prepare_spare()

    def snapshot_path(self) -> Path:
        """Return an unused path for a new snapshot. A start removes files that are left there.

        The path is in this disk's `Files`. A state machine that opens files itself, such as SQLite,
        needs `RealFiles`. One for a simulated disk must use the simulated files.
        """
        return self._snapshots.new_path()

    def write_snapshot(self, path: Path, offset: int, data: bytes) -> None:
        """Write a part of the file at `path`, from `snapshot_path`. After an OSError, write it
        again."""
        self._health.check()
        self._snapshots.write(path, offset, data)

    def sync_snapshot(self, path: Path, metadata: SnapshotMetadata) -> None:
        """Make the file at `path` durable, and compare it with the size and checksum of `metadata`.

        Raises SnapshotRejected, DiskFull, and then removes the file."""
        with self._changing("write the snapshot", path):
            self._snapshots.sync(path, metadata)

    def open_file(self, path: Path, metadata: SnapshotMetadata) -> SnapshotReader:
        """Open the file at `path`, from `snapshot_path`. The reader's metadata has its size and
        checksum. The file may then be removed."""
        self._health.check()
        with storage_errors("read", path):
            return self._snapshots.open_file(path, metadata)

    def remove_snapshot(self, path: Path) -> None:
        """Remove the file at `path`, from `snapshot_path`, if there is one. Raises OSError."""
        self._snapshots.remove(path)

    def adopt_snapshot(self, path: Path, metadata: SnapshotMetadata) -> SnapshotMetadata:
        """Make the file at `path` the newest snapshot, durably, and remove older ones.

        Returns its metadata with size and checksum. If `metadata` has another checksum, this raises
        SnapshotRejected. If there is already a snapshot that is at least as new, this returns its
        metadata. In all these cases the file at `path` is then gone. After DiskFull it remains if
        all its bytes are durable.
        """
        with self._changing("adopt the snapshot", path):
            return self._snapshots.adopt(path, self._snapshots.sync(path, metadata))

    def install_snapshot(self, path: Path, metadata: SnapshotMetadata) -> None:
        """Install a snapshot from the leader as the newest snapshot (Figure 13). See also
        `adopt_snapshot`.

        If the log has the snapshot's last entry, with its term, later entries stay. Otherwise the
        log becomes empty and continues at last_included_index + 1. After a crash, the next start
        finds the old state or, if the snapshot is durable, completes the new one. A snapshot that
        is not newer than the current one changes nothing.
        """
        with self._changing("install the snapshot", path):
            synced = self._snapshots.sync(path, metadata)
        with self._writing, self._changing("install the snapshot", path):
            end = synced.last_included_index
            stale = end <= self.snapshot.last_included_index
            if stale or self._wal.term(end) == synced.last_included_term:
                self._snapshots.adopt(path, synced)
                return
            # Take the space before anything changes, so that DiskFull can still stop this.
            prepared = self._wal.prepare_restart(end + 1)
            try:
                adopted = self._snapshots.adopt(path, synced)
            except DiskFull:
                self._wal.cancel_restart(prepared)
                raise
            if adopted.last_included_index > end:
                self._wal.cancel_restart(prepared)
                return
            self._wal.finish_restart(prepared)

    def read_snapshot(self, offset: int, size: int) -> bytes:
        """Return `size` bytes of the newest snapshot from `offset`, fewer only at its end.

        Raises StorageFailed, and DirectoryDamaged like `SnapshotReader.read`."""
        with self._reading(self._directory.snapshots):
            return self._snapshots.read(offset, size)

    def open_snapshot(self) -> SnapshotReader | None:
        """Open the newest snapshot, or return None if there is none. It can be read until it is
        closed, even if a newer one replaces it."""
        self._health.check()
        with storage_errors("read from", self._directory.snapshots):
            return self._snapshots.open(self.on_damage)

    def tail_start(self, tail_bytes: int) -> int:
        """Return the first index in the log's newest files that together have `tail_bytes`."""
        start, size = self.last_index + 1, 0
        for segment in reversed(self.segments()):
            if size >= tail_bytes:
                break
            size += segment.used_bytes
            start = start if segment.first_index is None else segment.first_index
        return start

    def compact(self, index: int) -> None:
        """Delete segments whose entries are all covered by the snapshot and not after `index`."""
        with self._changing("delete segments in", self._directory.wal):
            self._wal.compact(min(index, self.snapshot.last_included_index))

    def close(self, clean: bool = True) -> None:
        """Close the directory. With `clean`, durably record the clean shutdown and the log's end.

        After a failure, nothing is recorded. Raises DiskFull or StorageFailed if the record cannot
        be written; the directory is closed anyway.
        """
        with self._writing:
            if self._health.closed:
                return
            try:
                if clean and self._health.failure is None:
                    with self._saving:
                        self._note_closed()
            finally:
                self._health.closed = True
                self._wal.close()
                self._hard_state.close()
                self._directory.close()

    def raise_format(self, number: int = NEWER) -> None:
        """Durably raise the directory's format to at least `number`, so that older releases refuse
        to open it. Raises DiskFull, StorageFailed."""
        with self._writing, self._saving:
            if self._document.format < number:
                self._raise_format(number)

    def _raise_format(self, number: int) -> None:
        document = msgspec.structs.replace(self._document, format=number)
        self._directory.store(document)
        self._document = document

    def _note_closed(self) -> None:
        """Record a clean shutdown. Any incomplete frame is erased first, because a torn write in a
        cleanly closed log counts as corruption."""
        self._wal.settle()
        closed = Closed(self._wal.last_index, self._hard_state.value)
        document = self._document
        self._directory.store(msgspec.structs.replace(document, closed=closed))

    @contextmanager
    def _reading(self, path: Path) -> Iterator[None]:
        self._health.check()
        try:
            with storage_errors("read from", path):
                yield
        except DirectoryDamaged as error:
            self.on_damage(Damage.of(error))
            raise

    def _changing(self, what: str, path: Path) -> DirectoryChange:
        return DirectoryChange(self._health, what, path)

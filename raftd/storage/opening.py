"""Opens a data directory: reads everything, checks everything, and only then makes changes.

`read_contents` reads and checks, at startup and for offline commands. `begin` makes the changes,
and their order matters. File names and snapshots are made durable before the log drops the entries
they replace. The new incarnation comes last, and is durable before another node can learn of it.
Every step is idempotent, so a crash between steps is safe.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import ExitStack, closing
from pathlib import Path

import msgspec

from raftd.raft.persistent import HardState, Recovered, SnapshotMetadata
from raftd.storage.directory import (
    Directory,
    Identity,
    NodeDocument,
    PeerIdentity,
    Standing,
    next_incarnation,
)
from raftd.storage.errors import DirectoryDamaged, DirectoryMismatch
from raftd.storage.files import Files
from raftd.storage.hard_state import HardStateFile
from raftd.storage.recovery import Recovery, recover
from raftd.storage.snapshots import Snapshots
from raftd.storage.wal import Wal

START_TAIL_BYTES = 1 << 20
"""The maximum size of the log's tail that is loaded at startup. Few followers need older entries,
and those are read from disk."""
LastApplied = Callable[[], int]
"""See `Disk.open`."""


class DirectoryContents(msgspec.Struct):
    """The checked content of a directory. `recovery` has the log."""

    directory: Directory
    document: NodeDocument
    peers: dict[str, PeerIdentity]
    standing: Standing
    hard_state: HardState
    snapshots: Snapshots
    recovery: Recovery

    @property
    def snapshot(self) -> SnapshotMetadata:
        """The newest snapshot. If there is none, it has index 0 and the initial members."""
        return self.snapshots.newest or no_snapshot(self.document)

    @property
    def snapshot_file(self) -> Path | None:
        return self.snapshots.file

    @property
    def first_index(self) -> int:
        """The log's first index. If the log is empty, this is one more than `last_index`."""
        return self.recovery.restart_at or self.recovery.log.index.first_index

    @property
    def last_index(self) -> int:
        """The last index of log and snapshot together."""
        if self.recovery.restart_at is not None:
            return self.snapshot.last_included_index
        return max(self.recovery.log.index.last_index, self.snapshot.last_included_index)

    @property
    def last_term(self) -> int:
        if self.recovery.restart_at is not None:
            return self.snapshot.last_included_term
        return self.recovery.log.index.last_term or self.snapshot.last_included_term


class Opened(msgspec.Struct):
    """A directory that is ready for a running node."""

    directory: Directory
    document: NodeDocument
    peers: dict[str, PeerIdentity]
    standing: Standing
    hard_state: HardStateFile
    snapshots: Snapshots
    wal: Wal
    recovered: Recovered
    notes: list[str]
    was_clean: bool


def open_directory(
    files: Files,
    directory: Directory,
    new: NodeDocument,
    segment_bytes: int,
    tail_bytes: int,
    last_applied: LastApplied,
) -> Opened:
    """Open a locked directory for a running node. A new directory starts with `new`.

    Raises the same exceptions as `Disk.open`, and then leaves only the directory open.
    """
    notes: list[str] = []
    document = directory.load(new.identity.name)
    if document is None:
        document = new
        directory.create(new)
        HardStateFile.create(files, directory.hard_state)
        Wal.create(files, directory.wal, new.identity.cluster_id, segment_bytes)
        notes.append(f"created a new data directory {directory.path} for {new.identity.name}")
    if document.lost is not None:
        raise DirectoryMismatch(
            directory.path,
            f"a repair removed entries {document.lost[0]} to {document.lost[1]}, so this node"
            " cannot rejoin its cluster; replace the member, or run `raftd recover` if the cluster"
            " has permanently lost its quorum",
        )
    found = read_contents(files, directory, document, last_applied)
    return begin(files, found, notes, segment_bytes, tail_bytes)


def read_contents(
    files: Files, directory: Directory, document: NodeDocument, last_applied: LastApplied | None
) -> DirectoryContents:
    """Read and check everything in a directory that belongs to `document`. Changes nothing.

    Without `last_applied` the log may end anywhere, as after a repair. Raises DirectoryDamaged,
    DirectoryMismatch, OSError.
    """
    peers, standing = directory.load_peers(), directory.load_standing()
    with closing(HardStateFile(files, directory.hard_state)) as file:
        hard_state = file.value
    snapshots = Snapshots(files, directory.snapshots)
    newest = snapshots.newest or no_snapshot(document)
    recovery = recover(files, directory.wal, document.identity.cluster_id, newest)
    found = DirectoryContents(directory, document, peers, standing, hard_state, snapshots, recovery)
    _check_hard_state(found)
    if last_applied is not None:
        _check_closed_end(found)
        _check_applied(found, last_applied())
    return found


def begin(
    files: Files, found: DirectoryContents, notes: list[str], segment_bytes: int, tail_bytes: int
) -> Opened:
    """Finish what a crash interrupted, and start a new incarnation. Adds to `notes`."""
    directory, recovery = found.directory, found.recovery
    directory.settle()
    notes += found.snapshots.settle()
    with ExitStack() as opened:
        hard_state = HardStateFile(files, directory.hard_state)
        opened.callback(hard_state.close)
        if hard_state.had_invalid_slot:
            notes.append(f"repaired {directory.hard_state}: one of its two copies was corrupt")
        hard_state.settle()
        recovery.repair(files)
        wal = Wal(files, recovery, segment_bytes)
        opened.callback(wal.close)
        if recovery.restart_at is not None:
            wal.finish_restart(wal.prepare_restart(recovery.restart_at))
            recovery.log.configurations.clear()
        recovered = _recovered(found, wal, tail_bytes)
        begun = _next_incarnation(files, found.document)
        directory.store(begun)
        opened.pop_all()
    return Opened(
        directory,
        begun,
        found.peers,
        found.standing,
        hard_state,
        found.snapshots,
        wal,
        recovered,
        notes + recovery.notes,
        was_clean=found.document.closed is not None,
    )


def no_snapshot(document: NodeDocument) -> SnapshotMetadata:
    """Return the metadata that is used as long as there is no snapshot."""
    return SnapshotMetadata(0, 0, document.initial)


def _check_hard_state(found: DirectoryContents) -> None:
    """Check the term and vote against the other files, to detect an outdated `hard-state`."""
    last_term, state = found.recovery.log.index.last_term, found.hard_state
    if last_term > state.current_term:
        raise DirectoryDamaged(
            found.directory.hard_state,
            f"the file has term {state.current_term}, but the log has entries of term {last_term}",
        )
    closed = found.document.closed
    if closed is not None and closed.hard_state != state:
        raise DirectoryDamaged(
            found.directory.hard_state,
            f"the term or vote has changed since the node stopped in term"
            f" {closed.hard_state.current_term}; the file now has term {state.current_term}",
        )


def _check_closed_end(found: DirectoryContents) -> None:
    """Check that the log still ends where it did at a clean shutdown."""
    closed, recovery = found.document.closed, found.recovery
    last_index = recovery.log.index.last_index
    if closed is not None and (closed.last_index != last_index or recovery.torn):
        last = recovery.segments[-1]
        raise DirectoryDamaged(
            last.path,
            f"the log ended at index {closed.last_index} when the node stopped, but now ends at"
            f" {last_index}",
            offset=last.used,
            first_index=min(closed.last_index, last_index) + 1,
        )


def _check_applied(found: DirectoryContents, applied: int) -> None:
    """Check that the log has all applied entries: they were saved before they were applied."""
    snapshot_index = found.snapshot.last_included_index
    last_index = max(found.recovery.log.index.last_index, snapshot_index)
    if applied > last_index:
        last = found.recovery.segments[-1]
        raise DirectoryDamaged(
            last.path,
            f"the log ends at entry {last_index}, but entries up to {applied} were applied",
            offset=last.used,
            first_index=last_index + 1,
            last_index=applied,
        )


def _recovered(found: DirectoryContents, wal: Wal, tail_bytes: int) -> Recovered:
    above = found.snapshot.last_included_index + 1
    return Recovered(
        found.hard_state,
        found.snapshot,
        wal.last_index,
        wal.term_runs(_first_usable_index(found)),
        tuple(pair for pair in found.recovery.log.configurations if pair[0] >= above),
        wal.tail(above, min(tail_bytes, START_TAIL_BYTES)),
    )


def _first_usable_index(found: DirectoryContents) -> int:
    """Return the first entry that the node may show, replay and send to a follower.

    The entries that the snapshot covers are usable too. If the log has the snapshot's last entry
    with its term, all earlier entries are committed (Log Matching). Otherwise the log has just been
    restarted, and has no such entries. For the exception, see raftd.storage.first_release.
    """
    snapshot_index = found.snapshot.last_included_index
    last_hidden = min(found.recovery.log.first_release_end, snapshot_index)
    return max(found.first_index, last_hidden + 1)


def _next_incarnation(files: Files, document: NodeDocument) -> NodeDocument:
    last = document.identity
    incarnation = next_incarnation(last.incarnation, files)
    identity = Identity(last.name, last.node_id, last.cluster_id, incarnation)
    return msgspec.structs.replace(document, identity=identity, closed=None)

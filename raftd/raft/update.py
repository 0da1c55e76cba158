"""`Update`: what the algorithm wants done after the latest calls, in the order of the work."""

from __future__ import annotations

import msgspec

from raftd.raft.log import Entry
from raftd.raft.messages import InstallSnapshotRequest, Message
from raftd.raft.persistent import HardState, SnapshotMetadata


class Note(msgspec.Struct, frozen=True):
    """An event, described for the node's log.

    `level` is "error" if somebody must act, or "warning", "info" (roles and membership) or "debug".
    `event` is one of raftd.journal.events, and `peer` the other server that the text is about.
    """

    level: str
    text: str
    event: str = ""
    peer: str = ""


class Outgoing(msgspec.Struct, frozen=True):
    to: str
    message: Message


class EntriesWanted(msgspec.Struct, frozen=True):
    """A follower needs entries that are not in memory: read them, then call `entries_read`."""

    peer: str
    first_index: int
    max_bytes: int


class SnapshotChunk(msgspec.Struct, frozen=True):
    """A chunk has come from the leader: write it at its offset, then call `chunk_written`."""

    sender: str
    request: InstallSnapshotRequest


class ReadReady(msgspec.Struct, frozen=True):
    """A read may be answered when `index` is applied. If it is None, leadership was lost."""

    ticket: int
    index: int | None


class Update(msgspec.Struct, frozen=True):
    """The fields are in the order of the work:

    1. Send `messages` immediately, even before the save has finished (thesis 10.2.1).
    2. Save `hard_state`, then `snapshot_to_install`, then `entries`. A snapshot replaces log and
       state. The `entries` are contiguous, and the first one replaces everything that was saved
       at its index and after it.
    3. Send `messages_after_save` when this and every earlier update is saved.
    4. Apply the entries up to `commit_index`. They are committed **and** saved on this server.
    5. Answer each of the `reads` when its index is applied.
    6. Read `entries_wanted` from disk for followers, and write `snapshot_chunks`.
    7. Call `timed_out` at `deadline`, in monotonic seconds.

    `persisted` uses `truncations` to ignore entries that were truncated during the save.
    """

    messages: tuple[Outgoing, ...]
    hard_state: HardState | None
    snapshot_to_install: SnapshotMetadata | None
    entries: tuple[Entry, ...]
    messages_after_save: tuple[Outgoing, ...]
    commit_index: int
    reads: tuple[ReadReady, ...]
    entries_wanted: tuple[EntriesWanted, ...]
    snapshot_chunks: tuple[SnapshotChunk, ...]
    deadline: float
    notes: tuple[Note, ...]
    truncations: int

    @property
    def needs_save(self) -> bool:
        return (
            self.hard_state is not None
            or self.snapshot_to_install is not None
            or bool(self.entries)
        )

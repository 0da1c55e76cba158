"""The replicated state as a node uses it: `StateMachine`, and the `Command` in a log entry.

A state machine is deterministic: the same entries in the same order give the same state and the
same results on every node. If its state is lost, the node rebuilds it from snapshot and log.

raftd uses SqliteState (sqlite.py). To store something else in it, implement `Tables` (tables.py)
instead of this interface.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Protocol

import msgspec


class StateLost(OSError):
    """The state's file was discarded, because it is corrupt (EBADMSG) or could not be synced (EIO).

    After a failed sync, the contents of the disk are unknown, and another sync would not report the
    error. The node must exit. Its next start rebuilds the state from the snapshot and the log.
    """

    def __str__(self) -> str:
        return f"{self.filename}: {self.strerror}"


ID_BYTES = 8


class Command(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The payload of a COMMAND entry: the user who gave the command, on which node, and `body`,
    which only the state machine understands. No other command has the same `id`, of ID_BYTES.

    `oldest_id` is the id of the node's oldest command whose client still waits, which may be this
    one (raftd.state_machine.answers). It is empty if nobody waits for the result of this command.
    """

    id: bytes
    uid: int
    node: str
    body: bytes
    oldest_id: bytes = b""


class Committed(msgspec.Struct, frozen=True, gc=False):
    """One committed entry as a state machine sees it. `body` is None if it has no command.

    `uid` and `node` identify the user who issued the command, and the node. `feature_level` is the
    cluster's level at this entry (raftd.state_machine.features); a changed effect or result begins
    with its level. `id` and `oldest_id` are those of the Command. `members` lists all members if
    the entry is a configuration. If `is_first_release` is set, `body` has the format of
    raftd.state_machine.first_release.
    """

    index: int
    term: int
    time_ms: int
    body: bytes | None
    uid: int = 0
    node: str = ""
    feature_level: int = 0
    id: bytes = b""
    oldest_id: bytes = b""
    members: tuple[str, ...] = ()
    is_first_release: bool = False


class StateSize(msgspec.Struct, frozen=True):
    """The disk space of a state after the entry `applied_index`."""

    applied_index: int
    used_bytes: int
    """The pages that have data. A snapshot is at most this large."""
    free_bytes: int
    """The pages that SQLite can reuse."""
    unwritten_bytes: int
    """How much the next checkpoint adds to the file."""
    wal_bytes: int
    """The size of SQLite's write-ahead log."""


class StateMachine(Protocol):
    """The replicated state of one node. Any thread may call the methods.

    Of `apply`, `read_now` and `restore` only one runs at a time. `snapshot` runs during the first
    two, but not during `restore`. `read`, `read_several` and `verify` run at any time. While there
    is no direct lease, the event loop itself calls `read_now`, and `apply` for short batches.

    The paths of snapshots are names in raftd.storage's `Files`. On a simulated disk, a state
    machine reads and writes them through that.
    """

    @property
    def last_applied(self) -> int:
        """The index of the last entry applied; 0 for none. It is stored with the state."""
        ...

    @property
    def began_at(self) -> int:
        """The index of the first entry of this cluster. It is 1, or much higher if the cluster was
        created from the data of an older one. It is stored with the state, and part of snapshots.

        Revisions below it belong to the older cluster, which may also have assigned them to other
        changes that were lost.
        """
        ...

    @property
    def context(self) -> bytes:
        """What the last `apply` with a context has stored with the state; empty if none has."""
        ...

    @property
    def last_session_index(self) -> int:
        """The index of the last direct lease that `apply` has granted in this process, or 0."""
        ...

    def apply(
        self,
        batch: Sequence[Committed],
        context: Callable[[Sequence[bytes]], bytes] | None = None,
    ) -> list[bytes]:
        """Apply all entries, in order and in one step, and return one result for each. Results are
        small: 1 KiB and a little more at most.

        `context` gets the results. The bytes that it returns are stored in the same step, and are
        part of snapshots. They mean nothing to the state machine.

        Indexes are contiguous and start at last_applied + 1. If a command is invalid, its result
        says so; nothing is raised. Raises OSError, with a readable message, if nothing was applied.
        The node retries if the disk is full (ENOSPC, EDQUOT) or another process has locked the
        state (EBUSY). It exits after any other error, including features.NotSupported.
        """
        ...

    def knows(self, body: bytes) -> bool:
        """Return whether `apply` supports this command. An unsupported one stops every node."""
        ...

    def answers(self, node: str) -> dict[bytes, bytes]:
        """Return the results for which clients of `node` may still wait, by command id. They are
        part of snapshots. Do not call this while entries are being applied."""
        ...

    def read(self, query: bytes) -> bytes:
        """Answer a query from the state after some batch. Raises ValueError if it is invalid."""
        ...

    def read_several(self, queries: Sequence[bytes], *, quick: bool) -> list[bytes]:
        """Answer the first of these queries, at least one, at less cost than `read`. The time and
        the size of the results decide how many. Only `quick` ones may delay `apply`."""
        ...

    def reading(self) -> AbstractContextManager[None]:
        """Return a context that makes repeated calls of `read_now` cheaper. Inside it, nothing may
        be applied, and no other such context may begin."""
        ...

    def read_now(self, query: bytes) -> bytes:
        """Answer a quick query while nothing is applied. This costs less than `read`."""
        ...

    @property
    def wants_flush(self) -> bool:
        """Whether some applied entries are only in this process's memory."""
        ...

    def flush(self) -> None:
        """Write the applied entries to the file. If that raises OSError, they stay applied."""
        ...

    def wants_checkpoint(self, phase: float = 0.0) -> bool:
        """Return whether enough was applied since the last `checkpoint` that another is due.
        `phase` moves all checkpoints earlier by that fraction of their interval."""
        ...

    def limit_checkpoints(self, max_bytes: int) -> None:
        """Make a checkpoint due after at most `max_bytes` of changes. This does no I/O."""
        ...

    def size(self) -> StateSize:
        """Measure the state's files, in any thread. Raises OSError."""
        ...

    def checkpoint(self, alone: bool) -> None:
        """Make the applied entries durable, in two calls.

        The first call runs concurrently with `apply`. It takes long, and leaves a small remainder.
        The second call, with `alone`, runs while nothing is applied, and finishes quickly. Raises
        OSError, like `apply`.
        """
        ...

    def check(self) -> None:
        """Check the integrity of the whole state. Raises StateLost if it is corrupt."""
        ...

    def find_corruption(self) -> str | None:
        """Check like `check`, but keep a corrupt state, and return a description of the fault.
        Raises OSError if the result is unknown."""
        ...

    def reader(self) -> sqlite3.Connection:
        """Return a connection that sees the current state until the caller closes it. Raises
        OSError."""
        ...

    def hash_later(self) -> Callable[[], int]:
        """Return a function that computes a hash of the state as it is now; never 0.

        Any thread calls it, once, at any time. It raises OSError, also after `interrupt`.
        """
        ...

    def keep(self, context: bytes) -> None:
        """Replace the context that is stored with the state."""
        ...

    def snapshot(self, path: Path) -> int:
        """Write a consistent copy of the state to `path`, and return the index of its last entry.

        `path` does not exist yet. The caller makes it durable. Raises StateLost if the copy may
        have something that has never been on the disk.
        """
        ...

    def verify(self, path: Path) -> int:
        """Return the index of the snapshot at `path`. Raises ValueError if it is not a snapshot."""
        ...

    def format_of(self, path: Path) -> int | None:
        """Return the format of the snapshot at `path` (formats.py), or None if it cannot be read.
        Raises features.NotSupported for an unknown format, as `verify` and `restore` do."""
        ...

    def restore(self, path: Path) -> None:
        """Replace the state by the snapshot at `path`.

        Raises ValueError if it is not a snapshot. Raises OSError, with nothing done, if the disk is
        full (ENOSPC, EDQUOT) or fails.
        """
        ...

    def scratch(self) -> StateMachine:
        """Return an empty state machine of the same kind. Its files are deleted when it is closed.
        Only one can be open at a time."""
        ...

    def describe(self, body: bytes) -> str:
        """Return a short description of a command."""
        ...

    def interrupt(self) -> None:
        """Make `check` and `snapshot` fail soon with an OSError, because the node is stopping."""
        ...

    def close(self) -> None:
        """Release everything. The state may be opened again. Raises StateLost."""
        ...


decode_command = msgspec.msgpack.Decoder(Command).decode
"""Raises msgspec.DecodeError if the bytes are not a command."""


def encode_command(command: Command) -> bytes:
    return msgspec.msgpack.encode(command)

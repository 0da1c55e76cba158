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
    """The state's file was deleted, because it is damaged (EBADMSG) or could not be synced (EIO).

    After a failed sync nobody knows what is on the disk, and another sync would not tell. The node
    has to end. Its next start rebuilds the state from snapshot and log.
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

    `uid` and `node`: who gave the command, and on which node. `feature_level`: what all members
    support (raftd.state_machine.features). A changed effect or result begins with its level.
    `id` and `oldest_id` are those of the Command. `members`: all of them, if the entry sets them.
    `is_first_release`: `body` has the format of raftd.state_machine.first_release.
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


class StateMachine(Protocol):
    """Any thread may call the methods.

    Of `apply`, `read_now` and `restore` only one runs at a time. `snapshot` runs during the first
    two, but not during `restore`. `read` and `verify` run at any time. The event loop itself calls
    `read_now`, and `apply` for short batches: everything else in the node waits meanwhile.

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
        made from the data of an older one. It is stored with the state, and part of snapshots.

        Revisions below it belong to the older cluster. That may have given them to other changes
        too, which were lost.
        """
        ...

    @property
    def context(self) -> bytes:
        """What the last `apply` with a context has stored with the state; empty if none has."""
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
        says so; nothing is raised. Raises OSError, with a text for people, if nothing was done. The
        node tries again if the disk is full (ENOSPC, EDQUOT) or another process has locked the
        state (EBUSY). After any other error the node ends, and after features.NotSupported.
        """
        ...

    def knows(self, body: bytes) -> bool:
        """Can `apply` handle this command? Any other would stop every node."""
        ...

    def answers(self, node: str) -> dict[bytes, bytes]:
        """The results of applied commands for which clients of `node` may still wait, by the ids of
        the commands. They are part of snapshots. Call this while nothing is applied."""
        ...

    def read(self, query: bytes) -> bytes:
        """Answer a query from the state after some batch. Raises ValueError if it is invalid."""
        ...

    def is_quick(self, query: bytes) -> bool:
        """Does the answer take a single look-up? A thread would cost more than that."""
        ...

    def reading(self) -> AbstractContextManager[None]:
        """A context for many calls of `read_now`, which cost less in it. Nothing is applied in it,
        and no other one begins."""
        ...

    def read_now(self, query: bytes) -> bytes:
        """Answer a quick query while nothing is applied. This costs less than `read`."""
        ...

    @property
    def wants_flush(self) -> bool:
        """Are some applied entries only in this process's memory?"""
        ...

    def flush(self) -> None:
        """Write them to the file. Raises OSError, as `apply`; they stay applied even then."""
        ...

    def wants_checkpoint(self, phase: float = 0.0) -> bool:
        """Is another `checkpoint` due, because much was applied since the last one? All are due
        earlier by `phase`, a fraction of their interval."""
        ...

    def checkpoint(self, alone: bool) -> None:
        """Make durable what was applied.

        The first call runs during `apply`. It takes long, and leaves a small rest. The second call,
        with `alone`, runs while nothing is applied, and does the rest quickly. Raises OSError, as
        `apply`.
        """
        ...

    def check(self) -> None:
        """Read all of the state. Raises StateLost if it is damaged."""
        ...

    def reader(self) -> sqlite3.Connection:
        """A connection that sees the state as it is now, until the caller closes it. Raises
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
        """The format of the snapshot at `path` (formats.py), or None if it cannot be read. For an
        unknown format this raises features.NotSupported, as `verify` and `restore` do."""
        ...

    def restore(self, path: Path) -> None:
        """Replace the state by the snapshot at `path`.

        Raises ValueError if it is not a snapshot. Raises OSError, with nothing done, if the disk is
        full (ENOSPC, EDQUOT) or fails.
        """
        ...

    def scratch(self) -> StateMachine:
        """An empty state machine of the same kind. Its files are deleted when it is closed. Only
        one can be open at a time."""
        ...

    def describe(self, body: bytes) -> str:
        """What a command does, in a few words for people."""
        ...

    def interrupt(self) -> None:
        """Make `check` and `snapshot` end soon, with an OSError, because the node is ending."""
        ...

    def close(self) -> None:
        """Release everything. The state may be opened again. Raises StateLost."""
        ...


decode_command = msgspec.msgpack.Decoder(Command).decode
"""Raises msgspec.DecodeError if the bytes are no command."""


def encode_command(command: Command) -> bytes:
    return msgspec.msgpack.encode(command)

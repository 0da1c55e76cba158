"""The interface between the SQLite file and the tables in it: `Tables`.

The replicated state is one SQLite file on each node. `SqliteState` (sqlite.py) owns the file, and
does everything that is the same for any content: it applies committed entries in atomic
batches; remembers up to which entry; gives each reader thread a connection; writes
checkpoints and snapshots, and replaces the state by a snapshot; hashes the rows of all tables, so
that the nodes can compare their states. It does not know what the tables mean.

`Tables` says what they mean: which tables there are, what a command does to them, and what a query
finds in them. The key-value store (kv/tables.py) is the one that raftd uses. This is how a put
reaches it, after its log entry has been committed:

1. `SqliteState.apply` begins a transaction, unless one is open.
2. It calls `Tables.apply` for each command that waits. That changes rows and returns the result.
3. `flush` stores the results and the index of the last entry in the same transaction, and commits.

Every node applies the same commands, and all must end with the same rows and results. The nodes
compare both. A node that differs stops serving. Therefore:

* `apply` depends on nothing but its arguments and the tables: no clock, no randomness, no setting,
  no text that a library may change. The time of a command is `Committed.time_ms`.
* While nodes are upgraded, some run an older version. What these would do differently has to wait:
  features.py explains how.
* A transaction that fails, on a full disk for example, is undone and applied again. So all state
  is in the tables. An object may remember hints that make it faster, but no facts.
* Results are small (1 KiB, or a little more): the results of a whole batch are in memory, and have
  to fit into one message between nodes.
* Each table has a primary key. SQLite checks its types (STRICT).
"""

from __future__ import annotations

import sqlite3
from collections.abc import Mapping, Sequence
from typing import Protocol

from raftd.state_machine.state_machine import Committed


class Tables(Protocol):
    """Commands, queries, results and answers are bytes that only the tables and their clients
    understand. All methods may raise sqlite3.Error."""

    @property
    def schema(self) -> Mapping[str, str]:
        """For each table and index the statement that creates it in a new state. This never
        changes after a release: `upgrades` do that."""
        ...

    @property
    def upgrades(self) -> Mapping[int, Sequence[str]]:
        """For feature levels from 2 on, the statements that all nodes run when they reach it."""
        ...

    @property
    def copied_bytes(self) -> int:
        """How much `apply` has written that was in no command. It only times checkpoints."""
        ...

    def knows(self, body: bytes) -> bool:
        """Is this a kind of command that `apply` has a result for? It may still be invalid."""
        ...

    def apply(self, cursor: sqlite3.Cursor, entry: Committed) -> bytes:
        """Do the command `entry.body` in the transaction of `cursor`, and return its result.

        If the command is invalid, the result says so. `entry.index` is the revision of the change.
        Raises features.NotSupported unless `knows` is true for it.
        """
        ...

    def query(self, cursor: sqlite3.Cursor, query: bytes, applied_index: int) -> bytes:
        """Answer `query` from the state after the entry `applied_index`; any thread may call this.

        Raises ValueError if `query` is invalid.
        """
        ...

    def is_quick(self, query: bytes) -> bool:
        """Does the answer take a single look-up? Then the event loop may wait for it."""
        ...

    def describe(self, body: bytes) -> str:
        """What the command does, in one line of printable characters."""
        ...

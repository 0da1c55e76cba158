"""The interface between the SQLite file and the tables in it: `Tables`.

The replicated state is one SQLite file on each node. `SqliteState` (sqlite.py) owns the file, and
does everything that is the same for any content: it applies committed entries in atomic
batches; remembers up to which entry; gives each reader thread a connection; writes
checkpoints and snapshots, and replaces the state by a snapshot; hashes the rows of all tables, so
that the nodes can compare their states. It does not know what the tables mean.

`Tables` defines their meaning: which tables exist, what a command does to them, and what a query
finds in them. The key-value store (kv/tables.py) is the one that raftd uses. This is how a put
reaches it, after its log entry has been committed:

1. `SqliteState.apply` begins a transaction, unless one is open.
2. It calls `Tables.apply` for each pending command. That changes rows and returns the result.
3. `flush` stores the results and the index of the last entry in the same transaction, and commits.

Every node applies the same commands, and all must end with the same rows and results. The nodes
compare both. A node that has diverged stops serving. Therefore:

* `apply` depends on nothing but its arguments and the tables: no clock, no randomness, no setting,
  no text that a library may change. The time of a command is `Committed.time_ms`.
* During an upgrade, some nodes run an older version. Anything that they would do differently has to
  wait for a new feature level: see features.py.
* A transaction that fails, on a full disk for example, is rolled back and applied again. All state
  must therefore be in the tables. An object may cache hints that make it faster, but no facts.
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
        """The CREATE statement of each table and index in a new state. This never changes after a
        release; later changes are `upgrades`."""
        ...

    @property
    def upgrades(self) -> Mapping[int, Sequence[str]]:
        """For feature levels from 2 on, the statements that all nodes run when they reach it."""
        ...

    @property
    def copied_bytes(self) -> int:
        """How many bytes `apply` has written that no command contained. It only affects the timing
        of checkpoints."""
        ...

    @property
    def last_session_index(self) -> int:
        """The index of the last direct lease that `apply` has granted in this process, or 0."""
        ...

    def knows(self, body: bytes) -> bool:
        """Return whether `apply` supports this kind of command. It may still be invalid."""
        ...

    def apply(self, cursor: sqlite3.Cursor, entry: Committed) -> bytes:
        """Execute the command `entry.body` in the transaction of `cursor`, and return its result.

        If the command is invalid, the result says so. `entry.index` is the revision of the change.
        Raises features.NotSupported unless `knows` is true for it.
        """
        ...

    def query(self, cursor: sqlite3.Cursor, query: bytes, applied_index: int) -> bytes:
        """Answer `query` from the state after the entry `applied_index`; any thread may call this.

        Raises ValueError if `query` is invalid.
        """
        ...

    def describe(self, body: bytes) -> str:
        """Describe the command in one line of printable characters."""
        ...

"""Applies batches of entries on the writing connection, several in one transaction: `Batches`.

The log makes a write durable, so SQLite's COMMIT can wait until `flush`. Only the writing
connection sees the batches before that. After an error or an interrupt, SQLite rolls them all back,
although their clients already have responses. The entries of these batches are therefore kept here,
and are applied again before the connection is used next. If they fit into SQLite's cache, this
needs no disk space.
"""

from __future__ import annotations

import sqlite3
import threading
from collections.abc import Callable, Sequence
from time import perf_counter

from raftd.state_machine import answers, database, formats
from raftd.state_machine.pace import in_time, is_paced
from raftd.state_machine.state_machine import Committed
from raftd.state_machine.tables import Tables

MAX_BYTES = 4 << 20
MAX_WORK = 0.025
"""The most seconds of work that may stay unflushed. The event loop may have to repeat that work."""
_ADVANCE = "UPDATE position SET last_applied_index = ?, last_applied_term = ?, context = ?"

MakeContext = Callable[[Sequence[bytes]], bytes]


class Batches:
    """Any thread may flush at any time. All methods may raise sqlite3.Error."""

    def __init__(self, connection: sqlite3.Connection, tables: Tables) -> None:
        self._connection = connection
        self._cursor = connection.cursor()
        self._transaction = database.Transaction(connection, "IMMEDIATE")
        self._tables = tables
        self.index, self.term = database.position(connection)
        self.context = database.context(connection)
        self._level = 0
        """The feature level of the last batch since the file was opened."""
        self.logged_bytes = 0
        """An upper estimate of the bytes written to SQLite's write-ahead log so far."""
        self.lock = threading.RLock()
        """Guards the connection while there are unflushed entries."""
        self.unflushed: list[Committed] = []
        self._results: list[bytes] = []
        self._work = 0.0
        self._bytes_before = 0

    def apply(self, batch: Sequence[Committed], context: MakeContext | None) -> list[bytes]:
        """Apply a batch, and return its results.

        Only the short batches of `Pace.apply` wait for `flush`. Others get a transaction of their
        own, without the lock, so that no reader waits for a slow command.
        """
        level = batch[0].feature_level
        last = batch[-1]
        if level == self._level and is_paced():
            return self._add(batch, context)
        self.flush()
        with self._transaction as cursor:
            if level != self._level:
                formats.upgrade(cursor, self._tables, level)
            results = in_time(self._connection, self._run, batch)
            kept = self.context if context is None else context(results)
            answers.keep(cursor, batch, results)
            cursor.execute(_ADVANCE, (last.index, last.term, kept))
        self.index, self.term = last.index, last.term
        self.context = kept
        self._level = level
        return results

    def _add(self, batch: Sequence[Committed], context: MakeContext | None) -> list[bytes]:
        with self.lock:
            is_large = self._work > MAX_WORK or self.logged_bytes - self._bytes_before > MAX_BYTES
            if is_large or not self._connection.in_transaction:
                self.flush()
                self._cursor.execute("BEGIN IMMEDIATE")
                self._work, self._bytes_before = 0.0, self.logged_bytes
            began = perf_counter()
            try:
                results = in_time(self._connection, self._run, batch)
                if context is not None:
                    self.context = context(results)
            except BaseException:
                self._connection.rollback()
                raise
            self._work += perf_counter() - began
            self.unflushed += batch
            self._results += results
            self.index, self.term = batch[-1].index, batch[-1].term
            return results

    def _run(self, batch: Sequence[Committed]) -> list[bytes]:
        tables = self._tables
        rows, copied = self._connection.total_changes, tables.copied_bytes
        results = self._results_of(batch)
        # A put changes two rows, and one of them is beside that of the last put. Two more pages
        # are for the position and the answers.
        pages = (self._connection.total_changes - rows) // 2 + (0 if self.unflushed else 2)
        self.logged_bytes += sum([len(entry.body) for entry in batch if entry.body])
        self.logged_bytes += tables.copied_bytes - copied + pages * database.PAGE_BYTES
        return results

    def _results_of(self, batch: Sequence[Committed]) -> list[bytes]:
        apply, cursor = self._tables.apply, self._cursor
        return [b"" if entry.body is None else apply(cursor, entry) for entry in batch]

    def query(self, query: bytes) -> bytes:
        """Run `query` on the newest state, including the unflushed entries."""
        with self.lock:
            if self.unflushed and not self._connection.in_transaction:
                self._redo()
            return self._tables.query(self._cursor, query, self.index)

    def _redo(self) -> None:
        self._cursor.execute("BEGIN IMMEDIATE")
        try:
            results = self._results_of(self.unflushed)
            assert results == self._results, "the same entries give the same results"
        except BaseException:
            self._connection.rollback()
            raise

    def flush(self) -> None:
        """Commit the unflushed entries, so that other connections see them."""
        if not self.unflushed:
            return
        with self.lock:
            if not self.unflushed:
                return
            if not self._connection.in_transaction:
                self._redo()
            try:
                answers.keep(self._cursor, self.unflushed, self._results)
                self._cursor.execute(_ADVANCE, (self.index, self.term, self.context))
                self._cursor.execute("COMMIT")
            finally:
                self._connection.rollback()  # does nothing after COMMIT
            self.unflushed, self._results = [], []

    def keep(self, context: bytes) -> None:
        """Store `context`. Always write to the file: the term is changed and changed back, because
        SQLite skips an update that changes nothing."""
        self.flush()
        with self._transaction as cursor:
            for term in (self.term + 1, self.term):
                cursor.execute(_ADVANCE, (self.index, term, context))
        self.context = context

    def close(self) -> None:
        """Close the connection, and drop the unflushed entries."""
        with self.lock:
            self.unflushed = []
            self._connection.close()

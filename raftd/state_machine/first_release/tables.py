"""Stores the first release's keys in current tables: `copy` for a state, `replace` for a command.

That release stored only the value and the revision of each key. One node may find a key in its
snapshot and another in its log, and both must produce the same rows. For this reason, the rows
depend only on keys, values and revisions: a key has one event, with version 1 and an unknown
writer, and the history counts as trimmed up to the newest event.
"""

from __future__ import annotations

import sqlite3

from raftd.state_machine.kv.schema import REVISION, event_id

_WITHOUT_CONTEXT = {
    "items": "CREATE TABLE items (key BLOB PRIMARY KEY NOT NULL, value BLOB NOT NULL,"
    " revision INTEGER NOT NULL) STRICT, WITHOUT ROWID",
    "position": "CREATE TABLE position (one INTEGER PRIMARY KEY CHECK (one = 1),"
    " last_applied_index INTEGER NOT NULL, last_applied_term INTEGER NOT NULL) STRICT",
}
_CONTEXT = {
    "context": "CREATE TABLE context (one INTEGER PRIMARY KEY CHECK (one = 1),"
    " value BLOB NOT NULL) STRICT",
}
SCHEMAS = {1: _WITHOUT_CONTEXT, 2: _WITHOUT_CONTEXT | _CONTEXT}
"""The tables of its states, by their user_version."""

_GET = f"SELECT {REVISION}, value FROM items JOIN events ON id = event WHERE items.key = ?"  # noqa: S608
_TRIM = f"INSERT INTO trimmed SELECT 1, {REVISION} FROM events ORDER BY id DESC LIMIT 1"  # noqa: S608


def copy(old: sqlite3.Connection, cursor: sqlite3.Cursor) -> None:
    """Fill the empty state of `cursor` from a state of the first release."""
    for key, value, revision in old.execute("SELECT key, value, revision FROM items"):
        _insert(cursor, key, value, revision)
    cursor.execute(_TRIM)
    position = old.execute("SELECT last_applied_index, last_applied_term FROM position").fetchone()
    cursor.execute("UPDATE position SET last_applied_index = ?, last_applied_term = ?", position)
    if old.execute("SELECT 1 FROM sqlite_schema WHERE name = 'context'").fetchone():
        # Today's context has one more field at its end, which has a default.
        for context in old.execute("SELECT value FROM context"):
            cursor.execute("UPDATE position SET context = ?", context)


def get(cursor: sqlite3.Cursor, key: bytes) -> tuple[int, bytes | None]:
    """Return the key's revision and value, or 0 and None if it does not exist."""
    return cursor.execute(_GET, (key,)).fetchone() or (0, None)


def replace(cursor: sqlite3.Cursor, key: bytes, value: bytes | None, revision: int) -> bool:
    """Set the key, or delete it if `value` is None. Returns whether it existed."""
    cursor.execute("DELETE FROM events WHERE id = (SELECT event FROM items WHERE key = ?)", (key,))
    existed = cursor.execute("DELETE FROM items WHERE key = ?", (key,)).rowcount > 0
    if value is not None:
        _insert(cursor, key, value, revision)
    cursor.execute("DELETE FROM trimmed")
    cursor.execute(_TRIM)
    return existed


def _insert(cursor: sqlite3.Cursor, key: bytes, value: bytes, revision: int) -> None:
    event = event_id(revision, 1)
    cursor.execute(
        "INSERT INTO events VALUES (?, ?, ?, 0, ?, 1, 0, -1, '', 0)", (event, key, value, revision)
    )
    cursor.execute("INSERT INTO items VALUES (?, ?, ?, 1, 0)", (key, event, revision))

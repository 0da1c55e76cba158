"""Changes of the key-value tables: `Changes`. schema.py explains the tables."""

from __future__ import annotations

import sqlite3

from raftd.errors import Code
from raftd.state_machine.kv.commands import MAX_LEASE_KEYS, Delete, Put, Remove
from raftd.state_machine.kv.intervals import between
from raftd.state_machine.kv.schema import bounds, event_id, last_event_id
from raftd.state_machine.state_machine import Committed

# Without OR FAIL, SQLite copies each page before it changes it, in case it has to undo only a part.
_REPLACE = (
    "INSERT OR FAIL INTO events SELECT ?, key, ?, event, created, version + 1, ?, ?, ?, ?"
    " FROM items WHERE key = ?"
)
_ADVANCE = "UPDATE items SET event = ?, version = version + 1, lease = ? WHERE key = ?"
_CREATE = "INSERT INTO items VALUES (?, ?, ?, 1, ?) ON CONFLICT (key) DO NOTHING"
_FIRST = "INSERT INTO events VALUES (?, ?, ?, 0, ?, 1, ?, ?, ?, ?)"

_TRIM = (
    """DELETE FROM events WHERE id IN
    (SELECT previous FROM events WHERE id > ?1 AND id <= ?2 AND previous > 0)""",
    """DELETE FROM deletions WHERE (key, event) IN
    (SELECT key, id FROM events WHERE id > ?1 AND id <= ?2 AND value IS NULL)""",
    "DELETE FROM events WHERE id > ?1 AND id <= ?2 AND value IS NULL",
)


_LEASED = "lease = ? AND lease != 0"
_COUNT = f"SELECT count(*) FROM items WHERE {_LEASED}"  # noqa: S608
_LEASE = "SELECT closed, keys, (SELECT lease FROM items WHERE key = ?) FROM leases WHERE id = ?"


class CommandRefused(Exception):
    """A command or query is refused, for any reason. `code` classifies the message."""

    def __init__(self, code: Code, reason: str) -> None:
        super().__init__(reason)
        self.code = code


def no_lease(lease: int) -> CommandRefused:
    return CommandRefused(
        Code.NO_SUCH_LEASE, f"there is no lease {lease}: it has ended, or never existed"
    )


class Changes:
    """Changes keys. `position` is the number of keys that the same entry has already changed."""

    def __init__(self) -> None:
        self._last_was_new = False
        self.copied_bytes = 0

    def put(self, cursor: sqlite3.Cursor, entry: Committed, position: int, put: Put) -> bool:
        """Put a key, and return whether it existed. Raises CommandRefused, before any change.

        New keys often come one after the other, and so do keys that exist. Each statement costs a
        search in the table, so the one that was right for the last put is tried first.
        """
        event = event_id(entry.index, position + 1)
        execute = cursor.execute
        key, value = put.key, put.value
        lease = put.lease
        if lease:
            _join(cursor, lease, key)
        writer = lease, entry.uid, entry.node, entry.time_ms
        if not self._last_was_new and execute(_REPLACE, (event, value, *writer, key)).rowcount > 0:
            execute(_ADVANCE, (event, lease, key))
            return True
        if execute(_CREATE, (key, event, entry.index, lease)).rowcount > 0:
            execute(_FIRST, (event, key, value, entry.index, *writer))
            self._last_was_new = True
            return False
        self._last_was_new = False
        execute(_REPLACE, (event, value, *writer, key))
        execute(_ADVANCE, (event, lease, key))
        return True

    def delete(
        self, cursor: sqlite3.Cursor, entry: Committed, position: int, delete: Delete
    ) -> bool:
        """Delete a key, and return whether it existed."""
        return bool(_delete(cursor, entry, position, "key = ?", (delete.key,), 1))

    def delete_prefix(
        self, cursor: sqlite3.Cursor, entry: Committed, position: int, prefix: bytes, limit: int
    ) -> int:
        """Remove the first `limit` keys that start with `prefix`, and return their number."""
        return _delete(cursor, entry, position, *bounds(prefix), limit)

    def remove(
        self, cursor: sqlite3.Cursor, entry: Committed, position: int, remove: Remove, limit: int
    ) -> int:
        """Remove the first `limit` keys of an interval, and return their number."""
        return _delete(cursor, entry, position, *between(remove.key, remove.end), limit)

    def trim(self, cursor: sqlite3.Cursor, revision: int) -> bool:
        """Delete the versions replaced up to `revision`. Return False if that was already done."""
        before = trimmed(cursor)
        if revision <= before:
            return False
        span = last_event_id(before), last_event_id(revision)
        for statement in _TRIM:
            cursor.execute(statement, span)
        cursor.execute("INSERT OR REPLACE INTO trimmed VALUES (1, ?)", (revision,))
        return True


def delete_leased(cursor: sqlite3.Cursor, entry: Committed, position: int, lease: int) -> int:
    """Remove the keys that belong to `lease`, and return their number."""
    return _delete(cursor, entry, position, _LEASED, (lease,), MAX_LEASE_KEYS, lease)


def trimmed(cursor: sqlite3.Cursor) -> int:
    """Return the revision up to which the history was trimmed, or 0."""
    row = cursor.execute("SELECT revision FROM trimmed").fetchone()
    return 0 if row is None else int(row[0])


def _join(cursor: sqlite3.Cursor, lease: int, key: bytes) -> None:
    """Count `key` as one of the lease's. Raises CommandRefused if it cannot be one.

    To count the keys takes 1 ms for 10,000, so it is done only when there may be too many.
    """
    row = cursor.execute(_LEASE, (key, lease)).fetchone()
    if row is None:
        raise no_lease(lease)
    closed, count, before = row
    if closed:
        raise CommandRefused(Code.LEASE_CLOSED, f"lease {lease} was closed: {closed}")
    if before == lease:
        return
    if count >= MAX_LEASE_KEYS:
        (count,) = cursor.execute(_COUNT, (lease,)).fetchone()
        if count >= MAX_LEASE_KEYS:
            raise CommandRefused(
                Code.TOO_MANY_KEYS,
                f"a lease has at most {MAX_LEASE_KEYS} keys, and lease {lease} has them",
            )
    cursor.execute("UPDATE leases SET keys = ? WHERE id = ?", (count + 1, lease))


def _delete(
    cursor: sqlite3.Cursor,
    entry: Committed,
    position: int,
    condition: str,
    keys: tuple[bytes | int, ...],
    limit: int,
    lease: int = 0,
) -> int:
    """Delete up to `limit` keys that match `condition`, and return their number. If `lease` is not
    0, the events record that the keys were deleted with that lease."""
    before = event_id(entry.index, position)
    count = cursor.execute(
        "INSERT INTO events SELECT ? + row_number() OVER (ORDER BY key), key, NULL, event, created,"  # noqa: S608
        f" 0, ?, ?, ?, ? FROM items WHERE {condition} ORDER BY key LIMIT ?",
        (before, lease, entry.uid, entry.node, entry.time_ms, *keys, limit),
    ).rowcount
    if count > 0:
        cursor.execute("INSERT INTO deletions SELECT key, id FROM events WHERE id > ?", (before,))
        cursor.execute(
            "DELETE FROM items WHERE key IN (SELECT key FROM events WHERE id > ?)", (before,)
        )
    return count

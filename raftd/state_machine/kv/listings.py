"""Reads the items of a `Listing` by the ids of their events: `answer` returns one page or its size.

Each query does a bounded amount of work, so other clients get their turns between the pages.
"""

from __future__ import annotations

import json
import sqlite3
from contextlib import closing

from raftd.state_machine.kv.changes import trimmed
from raftd.state_machine.kv.queries import Found, Item, Listed, Measured, Trimmed
from raftd.state_machine.kv.schema import REVISION

PAGE_BYTES = 256 << 10
"""A page ends with the item that brings its keys and values to this size."""
MEASURED_BYTES = 4 << 20
"""The most value bytes that one query measures. SQLite reads a value to reach later columns."""

# The left table of a LEFT JOIN is always the outer loop, so the rows keep their order.
_LISTED = "json_each(?) AS listed LEFT JOIN events ON events.id = listed.value"
_NUMBERS = "events.created", REVISION, "events.version", "events.lease"


def answer(
    cursor: sqlite3.Cursor, wanted: Listed, applied_index: int
) -> Found | Measured | Trimmed:
    """Handle the first of the listed events, at least one. Return `Trimmed` if one is gone."""
    found = _measure(cursor, wanted) if wanted.size_only else _page(cursor, wanted, applied_index)
    return found or Trimmed(trimmed(cursor))


def columns(keys_only: bool) -> str:
    """Return the columns of an `Item` after its key."""
    return ", ".join(("x''" if keys_only else "events.value", *_NUMBERS))


def _page(cursor: sqlite3.Cursor, wanted: Listed, applied_index: int) -> Found | None:
    statement = f"SELECT events.key, {columns(wanted.keys_only)} FROM {_LISTED}"  # noqa: S608
    items, size = [], 0
    with closing(cursor.connection.execute(statement, (json.dumps(wanted.events),))) as rows:
        for row in rows:
            if row[0] is None:
                return None
            items.append(Item(*row))
            size += len(row[0]) + len(row[1])
            if size >= PAGE_BYTES:
                break
    return Found(tuple(items), len(items), False, applied_index)


def _measure(cursor: sqlite3.Cursor, wanted: Listed) -> Measured | None:
    events = wanted.events
    values = f"SELECT count(events.id), total(length(events.value)) FROM {_LISTED}"  # noqa: S608
    while True:
        listed = (json.dumps(events),)
        count, size = cursor.execute(values, listed).fetchone()
        if count < len(events):
            return None
        if size <= MEASURED_BYTES or count == 1:
            return Measured(count, cursor.execute(_SIZE[wanted.keys_only], listed).fetchone()[0])
        events = events[: max(1, int(count * MEASURED_BYTES / size))]


def _field(number: str, more: str = "0") -> str:
    """Return SQL for the size of a field in protobuf: a tag, `number` as a varint, and `more`
    bytes. A field with 0 is left out. No stored number is negative."""
    cases = " ".join(f"WHEN {number} < {1 << 7 * size} THEN {1 + size}" for size in range(1, 9))
    return f"{more} + CASE WHEN {number} = 0 THEN 0 {cases} ELSE 10 END"


def _size(*lengths: str) -> str:
    """Return the statement for `Measured.size`."""
    item = " + ".join([*(_field(each, each) for each in lengths), *map(_field, _NUMBERS)])
    # OFFSET keeps SQLite from computing `size` again at each place where it is used.
    items = f"SELECT {item} AS size FROM {_LISTED} LIMIT -1 OFFSET 0"  # noqa: S608
    return f"SELECT sum({_field('size', 'size')}) FROM ({items})"  # noqa: S608


_SIZE = {
    True: _size("length(events.key)"),
    False: _size("length(events.key)", "length(events.value)"),
}
"""The statement for `Measured.size`, by `keys_only`."""

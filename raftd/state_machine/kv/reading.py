"""Queries of the key-value tables, now and in the past. schema.py explains the tables."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable, Iterator, Sequence
from itertools import starmap
from typing import TypeVar

from raftd.state_machine.kv.changes import trimmed
from raftd.state_machine.kv.commands import MAX_RANGE, Get, Range, Read
from raftd.state_machine.kv.queries import (
    Item,
    Items,
    Pages,
    ReadAt,
    Rows,
    Trimmed,
)
from raftd.state_machine.kv.schema import REVISION, bounds, last_event_id, revision_of

T = TypeVar("T")

MAX_ANSWER_BYTES = 1 << 20
"""A list ends before it has more than this, but never before its first item."""
_ITEM_BYTES = 16

_ITEM = f"events.key, value, events.created, {REVISION}, events.version, events.lease"
_SIZE = "length(events.key) + length(value)"
_NOW = "FROM items JOIN events ON events.id = items.event"
_GET = f"SELECT {_ITEM} {_NOW} WHERE items.key = ?"
_GET_SIZE = f"SELECT {_SIZE} {_NOW} WHERE items.key = ?"

# From the event ?1 back to the newest one that is not after ?2.
_BACK = f"""
WITH RECURSIVE past (id, previous) AS (
  SELECT id, previous FROM events WHERE id = ?1
  UNION ALL
  SELECT events.id, events.previous FROM past JOIN events ON events.id = past.previous
  WHERE past.id > ?2
) SELECT {_ITEM} FROM events WHERE id = (SELECT min(id) FROM past) AND id <= ?2
"""  # noqa: S608


def get(cursor: sqlite3.Cursor, key: bytes, applied_index: int) -> Items:
    row = cursor.execute(_GET, (key,)).fetchone()
    return Items(() if row is None else (Item(*row),), False, applied_index)


def several(cursor: sqlite3.Cursor, keys: Sequence[bytes], applied_index: int) -> Rows:
    # Outside a transaction, each statement would lock and unlock the file.
    begins = len(keys) > 1 and not cursor.connection.in_transaction
    if begins:
        cursor.execute("BEGIN")
    rows, room = [], MAX_ANSWER_BYTES
    try:
        for key in keys:
            rows.append(row := cursor.execute(_GET, (key,)).fetchone())
            if row is not None and (room := room - len(row[1])) < 0:
                break
    finally:
        if begins:
            cursor.connection.commit()
    return Rows(rows, applied_index)


def range_(cursor: sqlite3.Cursor, wanted: Range, applied_index: int) -> Items:
    rows = cursor.execute(*_statement(_ITEM, wanted))
    items, more, _ = _page(((_size(row), row) for row in rows), wanted)
    return Items(tuple(starmap(Item, items)), more, applied_index)


def measure(cursor: sqlite3.Cursor, wanted: Read) -> tuple[int, int]:
    """Return the number and the size in bytes of the items that `wanted` would find now."""
    if isinstance(wanted, Get):
        row = cursor.execute(_GET_SIZE, (wanted.key,)).fetchone()
        return (0, 0) if row is None else (1, row[0] + _ITEM_BYTES)
    rows = cursor.execute(*_statement(_SIZE, wanted))
    items, _, size = _page(((size, None) for (size,) in rows), wanted)
    return len(items), size


def read_at(cursor: sqlite3.Cursor, wanted: ReadAt, applied_index: int) -> Pages | Trimmed:
    """Run each read on the state after the event whose id is paired with it."""
    first = trimmed(cursor)
    if any(event < last_event_id(first) for event, _ in wanted.reads) and first:
        return Trimmed(first)
    pages = []
    for event, read in wanted.reads:
        rows = _rows_at(cursor, *_keys(read), event)
        items, more, _ = _page(((_size(row), row) for row in rows), read)
        pages.append(Items(tuple(starmap(Item, items)), more, applied_index))
    return Pages(tuple(pages))


Row = tuple[bytes, bytes, int, int, int, int]


def _size(row: Row) -> int:
    return len(row[0]) + len(row[1])


def _statement(columns: str, wanted: Range) -> tuple[str, tuple[object, ...]]:
    keys, limits = bounds(wanted.prefix, wanted.after)
    keys = keys.replace("key", "items.key")
    statement = f"SELECT {columns} {_NOW} WHERE {keys} ORDER BY items.key LIMIT ?"
    return statement, (*limits, _limit(wanted) + 1)


def _keys(wanted: Read) -> tuple[str, tuple[bytes, ...]]:
    if isinstance(wanted, Get):
        return "key = ?", (wanted.key,)
    return bounds(wanted.prefix, wanted.after)


def _limit(wanted: Read) -> int:
    return 1 if isinstance(wanted, Get) else max(0, min(wanted.limit, MAX_RANGE))


def _page(rows: Iterable[tuple[int, T]], wanted: Read) -> tuple[list[T], bool, int]:
    """Return the rows that fit into an answer, whether there are more, and their size."""
    limit = _limit(wanted)
    found: list[T] = []
    total = 0
    for size, row in rows:
        if len(found) == limit or (found and total + size + _ITEM_BYTES > MAX_ANSWER_BYTES):
            return found, True, total
        total += size + _ITEM_BYTES
        found.append(row)
    return found, False, total


def _rows_at(
    cursor: sqlite3.Cursor, keys: str, limits: tuple[bytes, ...], event: int
) -> Iterator[Row]:
    """Yield the versions that were current after `event`, in the order of the keys."""
    inner = cursor.connection.cursor()
    no_item = "NULL, NULL, NULL, NULL, NULL, NULL"
    item_keys = keys.replace("key", "items.key")
    heads = cursor.execute(
        f"SELECT key, event, {no_item} FROM deletions WHERE {keys} AND event > ?"  # noqa: S608
        f" UNION ALL SELECT items.key, event, {_ITEM} {_NOW}"
        f" WHERE {item_keys} AND items.created <= ? ORDER BY 1, 2",
        (*limits, event, *limits, revision_of(event)),
    )
    last = None
    for head in heads:
        key, head_event = head[:2]
        if key == last:
            continue  # it was recreated: only the first deletion after `event` counts
        last = key
        is_unchanged = head_event <= event  # like most keys, which then need no further query
        row = head[2:] if is_unchanged else inner.execute(_BACK, (head_event, event)).fetchone()
        if row is not None:
            yield row

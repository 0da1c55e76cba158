"""A hash of the rows of tables, to compare the states of two nodes: `content_hash`."""

from __future__ import annotations

import hashlib
import sqlite3
from collections.abc import Iterable, Iterator

_ROWS = 1000
_BYTES = 1 << 20


def content_hash(connection: sqlite3.Connection, tables: Iterable[str]) -> int:
    """Hash all rows of `tables`, in a transaction. Never 0. Raises sqlite3.Error."""
    digest = hashlib.blake2b(digest_size=8)
    for table in tables:
        digest.update(f"{table}\n".encode())
        for text in _texts(connection, table):
            digest.update(text.encode())
    return int.from_bytes(digest.digest(), "little") or 1


def _texts(connection: sqlite3.Connection, table: str) -> Iterator[str]:
    """Yield the rows as text, in the order of the primary key, many rows at a time.

    SQLite joins the rows. If Python did, this thread would have to wait for the GIL for each row.
    """
    columns = connection.execute("SELECT name, pk FROM pragma_table_info(?)", (table,)).fetchall()
    if not columns:
        return  # This is an index, which contains nothing that is not in its table.
    # `pk` is a column's position in the primary key, or 0 for all other columns.
    key_columns = sorted((place, name) for name, place in columns if place)
    key = ", ".join(name for _, name in key_columns)
    row = " || ' ' || ".join(f"quote({name})" for name, _ in columns)
    size = " + ".join(f"ifnull(length({name}), 0)" for name, _ in columns)
    after: tuple[object, ...] = ()
    rows = _ROWS
    while True:
        where = f"WHERE ({key}) > ({', '.join('?' * len(after))})" if after else ""
        chunk = f"FROM {table} {where} ORDER BY {key} LIMIT ?"
        arguments = (*after, rows)
        (chunk_bytes,) = connection.execute(
            f"SELECT total(size) FROM (SELECT {size} AS size {chunk})",  # noqa: S608
            arguments,
        ).fetchone()
        if chunk_bytes > _BYTES and rows > 1:
            rows = max(1, int(rows * _BYTES / chunk_bytes))
            continue
        (text,) = connection.execute(
            f"SELECT group_concat(text, x'0a') FROM (SELECT {row} AS text {chunk})",  # noqa: S608
            arguments,
        ).fetchone()
        if text is not None:
            yield f"{text}\n"
        last = connection.execute(
            f"SELECT {key} {chunk} OFFSET ?",
            (*after, 1, rows - 1),
        ).fetchone()
        if last is None:
            return
        after = last
        rows = _ROWS

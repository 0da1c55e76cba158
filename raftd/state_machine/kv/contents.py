"""`Contents`: the keys and leases of one state that may leave the cluster, row by row.

Left out are the keys under raftd/, the leases of such keys, and other keys of those leases, which
would otherwise never end.
"""

# ruff: noqa: S608 - statements are made of constants
from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from itertools import starmap

from raftd.state_machine import database
from raftd.state_machine.kv.intervals import HIDDEN, VISIBLE
from raftd.state_machine.kv.leases import FOUNDING
from raftd.state_machine.kv.queries import Item
from raftd.state_machine.kv.schema import REVISION, bounds

_IS_HIDDEN, _HIDDEN = bounds(HIDDEN)
_HIDDEN_LEASES = f"(SELECT lease FROM items WHERE {_IS_HIDDEN} AND lease != 0)"
_KEYS = f"(SELECT key, event FROM items WHERE {VISIBLE} AND lease NOT IN {_HIDDEN_LEASES})"
_LEASES = f"leases WHERE id > {FOUNDING} AND id NOT IN {_HIDDEN_LEASES}"
# The events lead, so that SQLite has nothing to sort.
_ITEMS = f"""SELECT events.key, value, created, {REVISION}, version, lease
FROM events CROSS JOIN {_KEYS} AS newest ON newest.key = events.key AND event = id ORDER BY id"""


class Contents:
    """`tables` must show one state all the time. Everything here raises sqlite3.Error."""

    def __init__(self, tables: sqlite3.Connection) -> None:
        self._tables = tables
        self.revision = max(1, database.position(tables)[0])

    def counts(self) -> tuple[int, int]:
        """The numbers of keys and of leases."""
        statement = f"SELECT (SELECT count(*) FROM {_KEYS}), (SELECT count(*) FROM {_LEASES})"
        keys, leases = self._tables.execute(statement, _HIDDEN * 2).fetchone()
        return keys, leases

    def items(self) -> Iterator[Item]:
        """In the order of their last changes."""
        return starmap(Item, self._tables.execute(_ITEMS, _HIDDEN))

    def leases(self) -> Iterator[tuple[int, int]]:
        """IDs in ascending order, and TTLs in milliseconds."""
        return self._tables.execute(f"SELECT id, ttl_ms FROM {_LEASES} ORDER BY id", _HIDDEN)

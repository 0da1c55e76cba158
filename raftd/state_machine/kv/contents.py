"""`Contents`: the keys and leases of one state that may be exported, row by row.

It omits the keys under raftd/, the leases of such keys, and the other keys of those leases, which
would otherwise never expire.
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
    """Reads `tables`, which must stay at one state. All methods may raise sqlite3.Error."""

    def __init__(self, tables: sqlite3.Connection) -> None:
        self._tables = tables
        self.revision = max(1, database.position(tables)[0])

    def counts(self) -> tuple[int, int]:
        """Return the number of keys and the number of leases."""
        statement = f"SELECT (SELECT count(*) FROM {_KEYS}), (SELECT count(*) FROM {_LEASES})"
        keys, leases = self._tables.execute(statement, _HIDDEN * 2).fetchone()
        return keys, leases

    def items(self) -> Iterator[Item]:
        """Return the keys in the order of their last changes."""
        return starmap(Item, self._tables.execute(_ITEMS, _HIDDEN))

    def leases(self) -> Iterator[tuple[int, int]]:
        """Return the ID and the TTL in milliseconds of each lease, in the order of the IDs."""
        return self._tables.execute(f"SELECT id, ttl_ms FROM {_LEASES} ORDER BY id", _HIDDEN)

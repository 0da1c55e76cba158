"""Fills a state with numbered keys, and reads them back."""

from __future__ import annotations

from raftd.state_machine.kv import commands, queries
from raftd.state_machine.kv.commands import Put
from raftd.state_machine.kv.queries import Item
from raftd.state_machine.sqlite import SqliteState
from raftd.state_machine.state_machine import Committed


def fill(store: SqliteState, count: int, size: int = 100) -> None:
    first = store.last_applied + 1
    store.apply(
        [
            Committed(i, 2, 0, commands.encode(Put(b"key%06d" % i, b"x" * size)))
            for i in range(first, first + count)
        ]
    )


def items(store: SqliteState, query: queries.Query) -> tuple[Item, ...]:
    return queries.decode_items(store.read(commands.encode(query))).items


def numbered(first: int, last: int) -> list[tuple[bytes, int]]:
    return [(b"key%06d" % i, i) for i in range(first, last + 1)]

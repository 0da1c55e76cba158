"""Reads intervals of keys, now or in the past: `answer` handles each query about them.

SQLite counts, filters and sorts, so Python handles only the rows of the answer. An answer is never
cut short. A large one has a `Listing` in place of the items of each read, and the caller fetches
those page by page (listings.py).

A key's versions are a chain from a `head`: its row in `items`, or in `deletions` if it was deleted
later. A key that was deleted and recreated has several chains. Of those that had not ended at some
event, at most one reaches back to it.
"""

from __future__ import annotations

import sqlite3
from array import array
from collections.abc import Iterable
from operator import itemgetter
from time import thread_time

from raftd.errors import Code
from raftd.state_machine.kv import compaction, listings, transacting
from raftd.state_machine.kv.changes import CommandRefused, trimmed
from raftd.state_machine.kv.commands import MAX_RANGE, Decided, Select, Transaction
from raftd.state_machine.kv.intervals import between
from raftd.state_machine.kv.packing import PLAIN_BYTES
from raftd.state_machine.kv.queries import (
    Found,
    Item,
    Listing,
    Measured,
    Recall,
    Recalled,
    Transacted,
    Trimmed,
)
from raftd.state_machine.kv.reading import Row
from raftd.state_machine.kv.schema import REVISION, last_event_id, revision_of

MAX_BYTES = 64 << 20
"""The limit for values that must be in memory together: to sort, or as one revision of a watch."""
MAX_KEYS = 1 << 23
"""The most keys in one answer. Its listings then take 64 MiB, which a listener's budget counts."""
MAX_SORTED_KEYS = 1 << 19
"""The most keys in a read that is not sorted by key. SQLite copies them to sort them."""
ITEM_BYTES = 128
"""The size that is counted for an item in addition to its key and value."""
MAX_SECONDS = 2.0
"""CPU time after which a transaction begins no further read, because others wait for the thread."""

_VERSION_THEN = """CASE WHEN head.event <= :at THEN head.event ELSE (
  WITH RECURSIVE chain (link) AS (
    SELECT head.event UNION ALL
    SELECT previous FROM chain JOIN events AS later ON later.id = link WHERE link > :at
  ) SELECT min(link) FROM chain
) END"""
_DELETED = "deletions AS head CROSS JOIN events AS gone ON gone.id = head.event"
_RECENTLY_DELETED = """(
  SELECT key, id AS event, created FROM events WHERE typeof(value) = 'null'
) AS head"""
"""Replaces _DELETED shortly after an event. A lock's queue has few keys, but many deleted ones."""
RECENT_EVENTS = 500
_SORTED_BY = {
    "version": "events.version",
    "created": "events.created",
    "modified": REVISION,
    "value": "events.value",
}
_FILTERS = {
    "min_modified": f"{REVISION} >=",
    "max_modified": f"{REVISION} <=",
    "min_created": "events.created >=",
    "max_created": "events.created <=",
}


def answer(
    cursor: sqlite3.Cursor, wanted: Select | Transaction | Recall, applied_index: int
) -> Found | Transacted | Recalled | Measured | Trimmed:
    """Answer a query with items, or with listings if they are too large. Raises CommandRefused."""
    if isinstance(wanted, Recall) and wanted.listed:
        return listings.answer(cursor, wanted.listed, applied_index)
    try:
        return _answer(cursor, wanted, _Reader(cursor, applied_index))
    except _TooLarge:
        pass  # continue after this block, because the traceback keeps the items in memory
    return _answer(cursor, wanted, _Lister(cursor, applied_index))


def _answer(
    cursor: sqlite3.Cursor, wanted: Select | Transaction | Recall, reader: _Reader
) -> Found | Transacted | Recalled | Trimmed:
    if isinstance(wanted, Select):
        return reader.select(wanted)
    if isinstance(wanted, Recall):
        first = trimmed(cursor)
        if any(event < last_event_id(first) for event, _ in wanted.reads):
            return Trimmed(first)
        return Recalled(tuple(reader.read(select, event) for event, select in wanted.reads))
    failed, operations = transacting.decide(cursor, wanted, transacting.Effort())
    found = [reader.select(each) for each in operations if isinstance(each, Select)]
    if len(found) < len(operations):
        raise ValueError("a transaction that writes is no query")
    decided = Decided(reader.applied_index, failed, (0,) * len(found))
    return transacting.outcome(wanted, decided, found)


class _TooLarge(Exception):
    """The items of a query need listings."""


class _Reader:
    """Returns the items of each read. All reads of one query share its limits."""

    def __init__(self, cursor: sqlite3.Cursor, applied_index: int) -> None:
        self._cursor = cursor
        self.applied_index = applied_index
        self._bytes = 0
        self._deadline = thread_time() + MAX_SECONDS

    def select(self, wanted: Select) -> Found:
        compaction.check(self._cursor, wanted.revision, self.applied_index)
        return self.read(wanted, last_event_id(wanted.revision) if wanted.revision > 0 else None)

    def read(self, wanted: Select, event: int | None) -> Found:
        """Read from the state after `event`, or from the newest state if that is None."""
        if thread_time() > self._deadline:
            reason = f"the reads of this transaction take more than {MAX_SECONDS:g} s"
            raise CommandRefused(Code.READS_TOO_MUCH, f"{reason}: read less at a time")
        search = _Search(self._cursor, wanted, event)
        if wanted.count_only:
            return Found((), search.count(), False, self.applied_index)
        return self._find(search, wanted)

    def _find(self, search: _Search, wanted: Select) -> Found:
        """Fetch the items. Raises _TooLarge."""
        limit = _limit(wanted, PLAIN_BYTES // ITEM_BYTES + 2)
        # The items so far are discarded at this size, so a read that may be huge stops early.
        most = PLAIN_BYTES // 8 if wanted.end and not 0 < wanted.limit <= MAX_RANGE else PLAIN_BYTES
        items: list[Item] = []
        more = False
        for row in search.rows(limit + 1):
            if len(items) == limit:
                more = True
            elif self._bytes > most:
                raise _TooLarge
            else:
                self._bytes += len(row[0]) + len(row[1]) + ITEM_BYTES
                items.append(Item(*row))
        count = search.count() if more or search.filters else len(items)
        return Found(tuple(items), count, more, self.applied_index)


class _Lister(_Reader):
    """Returns a `Listing` for each read that finds something."""

    _keys = 0

    def _find(self, search: _Search, wanted: Select) -> Found:
        most = MAX_KEYS if wanted.sort == "key" else MAX_SORTED_KEYS
        limit = _limit(wanted, most + 1)
        events = search.events(limit + 1)
        more = len(events) > limit
        del events[limit:]
        self._keys += len(events)
        if len(events) > most or self._keys > MAX_KEYS:
            reason = f"the response would have more than {most} keys"
            raise CommandRefused(Code.READS_TOO_MUCH, f"{reason}: set a limit, and read in pages")
        count = search.count() if more or search.filters else len(events)
        listing = Listing(events, wanted.keys_only) if events else None
        return Found((), count, more, self.applied_index, listing)


def _limit(wanted: Select, most: int) -> int:
    return min(wanted.limit, most) if wanted.limit > 0 else most


class _Search:
    """The statements for one `Select`."""

    def __init__(self, cursor: sqlite3.Cursor, wanted: Select, event: int | None) -> None:
        self._cursor = cursor
        self._wanted = wanted
        self._is_past = event is not None
        self._version = _VERSION_THEN if self._is_past else "head.event"
        self._order = "ORDER BY 1 DESC" if wanted.descending else "ORDER BY 1"
        # The statements join several tables and use named parameters, unlike `between`.
        keys, _ = between(wanted.key, wanted.end)
        keys = keys.replace("key", "head.key")
        self._keys = keys.replace("?", ":key", 1).replace("?", ":end")
        self.filters = {name: bound for name in _FILTERS if (bound := getattr(wanted, name))}
        self._arguments = {"key": wanted.key, "end": wanted.end, **self.filters}
        if event is not None:
            self._arguments |= {"at": event, "revision": revision_of(event)}
        self._is_recent = self._is_past and wanted.end and not self._has_many_later_events()

    def _has_many_later_events(self) -> bool:
        statement = "SELECT 1 FROM events WHERE id > :at LIMIT 1 OFFSET :limit"
        return self._execute(statement, RECENT_EVENTS).fetchone() is not None

    def count(self) -> int:
        """Count the keys of the interval, ignoring the filters."""
        counts = (f"(SELECT count(*) FROM {heads} WHERE {which})" for heads, which in self._heads())  # noqa: S608
        return int(self._execute(f"SELECT {' + '.join(counts)}").fetchone()[0])

    def rows(self, limit: int) -> Iterable[Row]:
        columns = listings.columns(self._wanted.keys_only)
        if self._wanted.sort == "key":
            versions = self._versions(f"head.key, {columns}")
            return self._execute(f"{versions} {self._order} LIMIT :limit", limit)
        # Values are fetched afterwards, or SQLite would copy all of them while it sorts.
        one = f"SELECT key, {columns} FROM events WHERE id = ?"  # noqa: S608
        return (self._cursor.execute(one, (id_,)).fetchone() for id_ in self.events(limit))

    def events(self, limit: int) -> array[int]:
        """Return the ids of the events that `rows` reads."""
        sort, order = self._wanted.sort, self._order
        if sort == "value":
            self._check_values()
        if sort != "key":
            versions = self._versions(f"{_SORTED_BY[sort]}, head.key, events.id")
            order += ", 2"
        elif self.filters:
            versions = self._versions("head.key, events.id")
        else:  # the usual large list needs only the index of keys, which is small
            versions = " UNION ALL ".join(
                f"SELECT head.key, {self._version} FROM {heads} WHERE {which}"  # noqa: S608
                for heads, which in self._heads()
            )
        rows = self._execute(f"{versions} {order} LIMIT :limit", limit)
        return array("q", map(itemgetter(-1), rows))

    def _check_values(self) -> None:
        sizes = self._versions("length(events.value) AS size")
        if self._execute(f"SELECT total(size) FROM ({sizes})").fetchone()[0] > MAX_BYTES:  # noqa: S608
            reason = f"the values to sort have more than {MAX_BYTES} bytes"
            raise CommandRefused(Code.READS_TOO_MUCH, f"{reason}: sort fewer keys")

    def _heads(self) -> list[tuple[str, str]]:
        """Return the tables, with conditions for their rows, that give one head for each key."""
        if not self._is_past:
            return [("items AS head", self._keys)]
        deleted, table = (_RECENTLY_DELETED, "head") if self._is_recent else (_DELETED, "gone")
        return [
            ("items AS head", f"{self._keys} AND {_existed('head')}"),
            (deleted, f"{self._keys} AND head.event > :at AND {_existed(table)}"),
        ]

    def _versions(self, columns: str) -> str:
        filters = "".join(f" AND {_FILTERS[name]} :{name}" for name in self.filters)
        return " UNION ALL ".join(
            f"SELECT {columns} FROM {heads} CROSS JOIN events ON events.id = {self._version}"  # noqa: S608
            f" WHERE {which}{filters}"
            for heads, which in self._heads()
        )

    def _execute(self, statement: str, limit: int = 0) -> sqlite3.Cursor:
        return self._cursor.execute(statement, self._arguments | {"limit": limit})


def _existed(table: str) -> str:
    """Return an SQL condition for keys that existed at the event `:at`. Only a key that was created
    in the same revision needs its chain, since a transaction reads between its own events."""
    created = f"{table}.created"
    return f"({created} < :revision OR {created} = :revision AND {_VERSION_THEN} > 0)"

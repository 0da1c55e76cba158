"""Queries about changes: `history` goes back in time, `following`, `touched` and `span` forward.

SQLite does the searching, so Python handles only the rows of the answer.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from typing import Any

from raftd.errors import Code
from raftd.state_machine.kv import writers
from raftd.state_machine.kv.changes import CommandRefused, trimmed
from raftd.state_machine.kv.commands import MAX_CHANGES, MAX_RANGE
from raftd.state_machine.kv.intervals import between
from raftd.state_machine.kv.packing import PLAIN_BYTES, Packed
from raftd.state_machine.kv.queries import (
    Event,
    Events,
    Extent,
    Followed,
    Following,
    History,
    Item,
    Keys,
    Latest,
    Span,
    Touched,
    Trimmed,
)
from raftd.state_machine.kv.reading import MAX_ANSWER_BYTES
from raftd.state_machine.kv.schema import MAX_REVISION, bounds, last_event_id, revision_of
from raftd.state_machine.kv.transactions import MAX_KEY_BYTES

MAX_FOLLOWED = 10_000
"""The maximum number of events that one query about new changes examines."""
_SCAN_STEPS = (256, 2048)
"""The numbers of events after which a `_Scan` pauses on its way to MAX_FOLLOWED."""
MAX_FOLLOWED_BYTES = 32 << 10
"""Small, because a response stays in memory until its client reads it, and clients may be many."""
MAX_KEYS_BYTES = MAX_CHANGES * MAX_KEY_BYTES
"""The limit for the keys in one response. Only a `WideTransaction` can delete more in a single
revision."""
MAX_LATEST = 16
EVENT_BYTES = 64
"""The approximate size of an event without its key and value."""
FIRST_STEPS = 256
"""How many steps along chains the first round of `_earlier` takes."""
_SCAN_FACTOR = 8
"""How many events a scan passes in the time of one step along a chain."""

_EVENTS = "SELECT id, key, value, created, version, lease, uid, node, time_ms FROM events"
_WITH_PREVIOUS = """
SELECT new.id, new.key, new.value, new.created, new.version, new.lease, new.uid, new.node,
  new.time_ms, old.id, old.value, old.created, old.version, old.lease
FROM events AS new LEFT JOIN events AS old ON old.id = new.previous
"""
_LATEST_SIZE = """
SELECT count(*), total(size) FROM (
  SELECT length(new.key) + ifnull(length(new.value), 0) + ifnull(length(old.value), 0) AS size
  FROM events AS new LEFT JOIN events AS old ON old.id = new.previous WHERE new.id > ? LIMIT ?
)"""
_SIZES = f"""
SELECT new.id, new.time_ms,
  {EVENT_BYTES} + length(new.key) + ifnull(length(new.value), 0) AS written,
  {EVENT_BYTES} + length(new.key) + ifnull(length(old.value), 0) AS retained,
  ifnull({EVENT_BYTES} + length(old.key) + length(old.value), 0)
    + (new.value IS NULL) * ({EVENT_BYTES} + 2 * length(new.key)) AS freed
FROM events AS new LEFT JOIN events AS old ON old.id = new.previous WHERE new.id > ? ORDER BY new.id
"""  # noqa: S608
_SUMMARY = f"""
SELECT count(*), sum(written), sum(retained), sum(freed), max(id), min(time_ms), max(time_ms)
FROM ({_SIZES} LIMIT ?)"""  # noqa: S608
_HEADS = "SELECT event FROM items WHERE {0} UNION ALL SELECT event FROM deletions WHERE {0}"
# ORDER BY makes the recursion take the newest of all chains next.
_CHAINS = f"""
WITH RECURSIVE chain (event) AS (
  {_HEADS} UNION ALL
  SELECT previous FROM chain JOIN events ON id = event WHERE previous > 0 ORDER BY 1 DESC LIMIT ?
) SELECT count(*), group_concat(event) FILTER (WHERE event <= ?) FROM chain
"""  # noqa: S608


def history(cursor: sqlite3.Cursor, wanted: History) -> Events:
    """Return a page of changes, newest first, in whole revisions. Raises CommandRefused."""
    limit = min(wanted.limit, MAX_RANGE)
    events: list[Event] = []
    total = key_bytes = 0
    for found in map(_event, _earlier(cursor, wanted)):
        is_full = len(events) >= limit or total > MAX_ANSWER_BYTES
        if is_full and events and events[-1].revision != found.revision:
            return Events(tuple(events), True, trimmed(cursor))
        total += size_of(found)
        key_bytes += len(found.key)
        _check_keys(key_bytes, found.revision)
        events.append(found)
    return Events(tuple(events), False, trimmed(cursor))


def _check_keys(size: float, revision: int) -> None:
    if size > MAX_KEYS_BYTES:
        reason = f"the keys that revision {revision} deleted have more than {MAX_KEYS_BYTES} bytes"
        raise CommandRefused(
            Code.READS_TOO_MUCH, f"{reason}: ask for fewer keys, or other revisions"
        )


def _earlier(cursor: sqlite3.Cursor, wanted: History) -> Iterator[tuple[Any, ...]]:
    """Yield the events of the wanted keys before the wanted revision, newest first.

    Following the keys' chains passes all their newer events. Scanning back from the revision passes
    the events of other keys. The two take turns with growing effort, so a page costs little more
    than the cheaper one. An index by key would slow every put.
    """
    keys, limits = _keys(wanted)
    last = last_event_id(MAX_REVISION if wanted.before is None else wanted.before - 1)
    steps = FIRST_STEPS
    while last > 0:
        count_heads = f"SELECT count(*) FROM ({_HEADS.format(keys)} LIMIT ?)"  # noqa: S608
        if cursor.execute(count_heads, (*limits, *limits, steps)).fetchone()[0] < steps:
            arguments = (*limits, *limits, steps, last)
            count, ids = cursor.execute(_CHAINS.format(keys), arguments).fetchone()
            for event in sorted(map(int, ids.split(",") if ids else ()), reverse=True):
                yield from cursor.execute(f"{_EVENTS} WHERE id = ?", (event,)).fetchall()
                last = event - 1
            if count < steps:
                return
        (end,) = cursor.execute(
            "SELECT id FROM events WHERE id <= ? ORDER BY id DESC LIMIT 1 OFFSET ?",
            (last, steps * _SCAN_FACTOR),
        ).fetchone() or (0,)
        scan = f"{_EVENTS} WHERE id > ? AND id <= ? AND {keys} ORDER BY id DESC"
        # Not the cursor itself, which `yield from` would close.
        yield from iter(cursor.execute(scan, (end, last, *limits)).fetchone, None)
        last, steps = end, steps * 2


def following(cursor: sqlite3.Cursor, wanted: Following, applied_index: int) -> Followed | Trimmed:
    """Return the changes after a revision, oldest first: at most MAX_FOLLOWED_BYTES, or a single
    revision. Raises CommandRefused."""
    first = trimmed(cursor)
    if wanted.after < first:
        return Trimmed(first)
    scan = _Scan(cursor, wanted, applied_index)
    events: list[Event] = []
    rest: Packed | None = None
    total = key_bytes = previous_bytes = 0
    for found in scan:
        size = size_of(found)
        total += size
        if total > MAX_FOLLOWED_BYTES and events and events[0].revision != found.revision:
            last = found.revision - 1
            events = [each for each in events if each.revision <= last]
            break
        previous_bytes += len(found.previous.value) if found.previous else 0
        if previous_bytes > wanted.previous_bytes:
            raise CommandRefused(
                Code.READS_TOO_MUCH,
                f"the values that revision {found.revision} replaced have more than"
                f" {wanted.previous_bytes} bytes: watch without previous values, or after it",
            )
        key_bytes += len(found.key)
        _check_keys(key_bytes, found.revision)
        if total - size <= PLAIN_BYTES:
            events.append(found)
        else:
            rest = rest or Packed(Event)
            rest.append(found, size)
    else:
        last = scan.last
    return Followed(tuple(events), last, wanted.previous_bytes > 0, rest)


class _Scan:
    """Iterates over the changes that a watcher wants, among the next MAX_FOLLOWED events.

    Finding the last of those events means reading all of them, but a response is often full after
    a hundred. The scan therefore advances in steps, each to the end of a revision."""

    def __init__(self, cursor: sqlite3.Cursor, wanted: Following, applied_index: int) -> None:
        self._cursor = cursor
        self._wanted = wanted
        self._applied_index = applied_index
        self.last = wanted.after
        """The last revision of the current step."""

    def __iter__(self) -> Iterator[Event]:
        counts = [count for count in _SCAN_STEPS if count < MAX_FOLLOWED]
        for count in (*counts, MAX_FOLLOWED):
            after = self.last
            self.last = _reach(self._cursor, self._wanted.after, self._applied_index, count)
            yield from _later(self._cursor, self._wanted, after, self.last)
            if self.last == self._applied_index:
                return


def _later(cursor: sqlite3.Cursor, wanted: Following, after: int, last: int) -> Iterator[Event]:
    scope = wanted.scope
    keys, limits = _keys(wanted) if scope is None else between(scope.key, scope.end)
    which = f"WHERE new.id > ? AND new.id <= ? AND {keys.replace('key', 'new.key')} ORDER BY new.id"
    arguments = last_event_id(after), last_event_id(last), *limits
    if wanted.previous_bytes:
        return map(_with_previous, cursor.execute(f"{_WITH_PREVIOUS} {which}", arguments))
    return map(_event, cursor.execute(f"{_EVENTS} AS new {which}", arguments))


def latest(cursor: sqlite3.Cursor, wanted: Latest, applied_index: int) -> Followed | Trimmed:
    first, after = trimmed(cursor), last_event_id(wanted.after)
    if wanted.after < first:
        return Trimmed(first)
    count, size = cursor.execute(_LATEST_SIZE, (after, MAX_LATEST + 1)).fetchone()
    if count > MAX_LATEST or size > MAX_FOLLOWED_BYTES / 2:
        return Followed((), wanted.after)
    rows = cursor.execute(f"{_WITH_PREVIOUS} WHERE new.id > ? ORDER BY new.id", (after,))
    return Followed(tuple(map(_with_previous, rows)), applied_index, True)


def touched(cursor: sqlite3.Cursor, wanted: Touched, applied_index: int) -> Keys | Trimmed:
    """Return the keys that changed after a revision, up to `Keys.last`. Raises CommandRefused."""
    first = trimmed(cursor)
    if wanted.after < first:
        return Trimmed(first)
    last = _reach(cursor, wanted.after, applied_index, MAX_FOLLOWED)
    ids = last_event_id(wanted.after), last_event_id(last)
    sizes = "SELECT total(length(key)) FROM events WHERE id > ? AND id <= ?"
    _check_keys(cursor.execute(sizes, ids).fetchone()[0], last)
    rows = cursor.execute("SELECT key FROM events WHERE id > ? AND id <= ?", ids)
    return Keys(frozenset(key for (key,) in rows), last)


def _reach(cursor: sqlite3.Cursor, after: int, applied_index: int, count: int) -> int:
    """Return the last revision that a query examines to cover `count` events after `after`."""
    statement = "SELECT id FROM events WHERE id > ? ORDER BY id LIMIT 1 OFFSET ?"
    row = cursor.execute(statement, (last_event_id(after), count - 1)).fetchone()
    return applied_index if row is None else revision_of(row[0])


def span(cursor: sqlite3.Cursor, wanted: Span) -> Extent:
    last = max(trimmed(cursor), wanted.after)
    after = last_event_id(last)
    # Each row that Python sees takes the GIL from the event loop, so SQLite adds up what it can.
    summary = cursor.execute(_SUMMARY, (after, wanted.count)).fetchone()
    count, written, retained, freed, end, first_ms, last_ms = summary
    is_small = count and max(written, retained) < wanted.bytes
    if is_small and last_ms - first_ms <= wanted.milliseconds:
        after, last = end, revision_of(end)
    else:
        count = written = retained = freed = first_ms = last_ms = 0
    for event, time_ms, new_bytes, old_bytes, freed_bytes in cursor.execute(_SIZES, (after,)):
        first_ms = first_ms or time_ms
        is_long = time_ms - first_ms > wanted.milliseconds
        is_enough = count >= wanted.count or max(written, retained) >= wanted.bytes or is_long
        if count and is_enough and revision_of(event) != last:
            break
        last, last_ms = revision_of(event), max(last_ms, time_ms)
        count, written, retained = count + 1, written + new_bytes, retained + old_bytes
        freed += freed_bytes
    return Extent(last, count, written, last_ms, retained, freed)


def size_of(event: Event) -> int:
    size = len(event.key) + len(event.value or b"") + EVENT_BYTES
    return size + len(event.key) + len(event.previous.value) if event.previous else size


def _keys(wanted: History | Following) -> tuple[str, tuple[bytes, ...]]:
    return bounds(wanted.key) if wanted.prefix else ("key = ?", (wanted.key,))


def _with_previous(row: tuple[Any, ...]) -> Event:
    event, value, created, version, lease = row[-5:]
    previous = event and Item(row[1], value, created, revision_of(event), version, lease)
    return _event(row[:-5], previous)


def _event(row: tuple[Any, ...], previous: Item | None = None) -> Event:
    event, key, value, created, version, lease, uid, writer, time_ms = row
    node, client, _ = writers.parts(writer)
    return Event(
        revision_of(event),
        key,
        value,
        created,
        version,
        lease,
        uid,
        node,
        time_ms,
        client,
        previous,
    )

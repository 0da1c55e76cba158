"""Queries about locks. There are no commands for them, and no tables.

Whoever wants the lock NAME puts the key NAME/ID, with its own lease. ID is the id of that lease in
hex, as in etcd's clients. The lock belongs to the oldest of these keys, and the others wait. All
other keys under NAME/ mean nothing, so a lock may have the same name as a group of keys.

The value describes the claimant. If N may hold the lock at a time, it ends in a zero byte and N,
and the N oldest hold the lock. All must agree on N.
"""

from __future__ import annotations

import math
import sqlite3
from collections import Counter
from collections.abc import Iterator

from raftd.errors import Code
from raftd.state_machine.kv import writers
from raftd.state_machine.kv.changes import CommandRefused
from raftd.state_machine.kv.commands import MAX_CHANGES
from raftd.state_machine.kv.queries import Claim, Claims, Locks, Queue, Queued
from raftd.state_machine.kv.schema import bounds

_IS_FOR_LOCK = "lease != 0 AND substr(key, ?) = CAST(printf('%x', lease) AS BLOB)"
"""Matches the keys that claim the lock. The argument is the position of the id in the key."""
MAX_HOLDERS = 1000
_DIGITS = 4
_END_OF_VALUE = f"(SELECT substr(value, -{_DIGITS + 1}) FROM events WHERE id = items.event)"  # noqa: S608


def key_of(lock: bytes, lease: int) -> bytes:
    return b"%s/%x" % (lock, lease)


def value_of(process: bytes, holders: int) -> bytes:
    return process if holders == 1 else b"%s\0%d" % (process, holders)


def _parts_of(value: bytes) -> tuple[bytes, int]:
    """Split a value into the arguments of `value_of`."""
    return _parts_as_released(value) if b"\0" in value else (value, 1)


def _parts_as_released(value: bytes) -> tuple[bytes, int]:
    """Split a value as released versions do: even a bare number counts as the number of holders.
    Results of commands depend on this."""
    process, _, holders = value.rpartition(b"\0")
    if holders.isdigit() and 1 < int(holders[:_DIGITS]) <= MAX_HOLDERS and len(holders) <= _DIGITS:
        return process, int(holders)
    return value, 1


class Holders:
    """Finds the holders of locks in one state, and reads the keys of each lock only once. `most`
    limits the keys of all locks together."""

    def __init__(self, cursor: sqlite3.Cursor, most: float = math.inf) -> None:
        self._cursor = cursor
        self._limit = most
        self._count = 0
        self._found: dict[bytes, tuple[int, set[int]]] = {}

    def token(self, lock: bytes, token: int) -> int:
        """Return the holder's token, which is the revision that created its key, or 0 if the lock
        is free. With several holders, return `token` if it is one of theirs. Raises
        CommandRefused."""
        if lock not in self._found:
            self._found[lock] = self._read(lock)
        oldest, tokens = self._found[lock]
        return token if token in tokens else oldest

    def _read(self, lock: bytes) -> tuple[int, set[int]]:
        keys, limits = bounds(lock + b"/")
        (count,) = self._cursor.execute(
            f"SELECT count(*) FROM (SELECT 1 FROM items WHERE {keys} LIMIT ?)",  # noqa: S608
            (*limits, MAX_CHANGES + 1),
        ).fetchone()
        self._count += count
        if count > MAX_CHANGES:
            name = lock.decode(errors="backslashreplace")
            if self._limit < math.inf:
                name = name[:100]  # a result is small, but released commands keep theirs
            reason = f"more than {MAX_CHANGES} keys begin with {name}/: give the lock another name"
            raise CommandRefused(Code.TOO_MANY_KEYS, reason)
        if self._count > self._limit:
            reason = f"more than {self._limit} keys begin with the names of these locks"
            raise CommandRefused(Code.READS_TOO_MUCH, f"{reason}: compare fewer locks at a time")
        holds: dict[int, bool] = {}
        for older, (token, _, end) in enumerate(_queue(self._cursor, lock, MAX_HOLDERS)):
            holds.setdefault(token, older < _parts_as_released(end)[1])
        return min(holds, default=0), {token for token, has in holds.items() if has}


def _queue(cursor: sqlite3.Cursor, lock: bytes, most: int = -1) -> list[tuple[int, int, bytes]]:
    """Return the token, the lease and the end of the value of each claim, oldest first."""
    keys, limits = bounds(lock + b"/")
    rows = cursor.execute(
        f"SELECT created, lease, {_END_OF_VALUE} FROM items WHERE {keys} AND {_IS_FOR_LOCK}"  # noqa: S608
        " ORDER BY created, key LIMIT ?",
        (*limits, len(lock) + 2, most),
    )
    return [(token, lease, end or b"") for token, lease, end in rows]


def find(cursor: sqlite3.Cursor, wanted: Locks | Queue, applied_index: int) -> Claims | Queued:
    if isinstance(wanted, Queue):
        rows = _queue(cursor, wanted.lock)
        claims = tuple((token, lease, _parts_of(end)[1]) for token, lease, end in rows)
        return Queued(claims, applied_index)
    return Claims(tuple(_claims(cursor, wanted)), applied_index)


def _claims(cursor: sqlite3.Cursor, wanted: Locks) -> Iterator[Claim]:
    lock = wanted.lock
    keys, limits = ("1", ()) if lock is None else bounds(lock + b"/")
    rows = cursor.execute(
        "SELECT items.key, items.lease, items.created, leases.node, leases.uid, leases.closed,"  # noqa: S608
        " events.value, events.time_ms FROM items"
        " JOIN events ON events.id = items.event JOIN leases ON leases.id = items.lease"
        f" WHERE items.lease != 0 AND {keys.replace('key', 'items.key')} ORDER BY items.created",
        limits,
    ).fetchall()
    older: Counter[bytes] = Counter()
    for key, lease, token, writer, uid, closed, value, time_ms in rows:
        name = key.rpartition(b"/")[0]
        is_wanted = name != lock if wanted.below else lock in {None, name}
        if not name or key != key_of(name, lease) or not is_wanted:
            continue  # a key for something else
        process, holders = _parts_of(value)
        before = max(0, older[name] - holders + 1)
        since_ms = time_ms
        if holders == 1 and not before:
            since_ms = max(time_ms, _freed(cursor, name, token))
        node, client, _ = writers.parts(writer)
        yield Claim(name, lease, token, before, since_ms, node, uid, process, closed, client)
        older[name] += 1


def _freed(cursor: sqlite3.Cursor, name: bytes, token: int) -> int:
    """Return when the last claim before the holder's was deleted, or 0 if the history has none."""
    keys, limits = bounds(name + b"/")
    (time_ms,) = cursor.execute(
        "SELECT max(time_ms) FROM events WHERE created < ?"  # noqa: S608
        f" AND id IN (SELECT event FROM deletions WHERE {keys})",
        (token, *limits),
    ).fetchone()
    return time_ms or 0

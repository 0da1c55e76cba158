"""Leases in the key-value tables: what their commands do, and what a query finds.

There are no clocks here. The leader decides when a lease has expired, and proposes a LeaseEnd.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable
from typing import Any

from raftd.errors import EXPIRED, Code
from raftd.state_machine.kv import writers
from raftd.state_machine.kv.changes import CommandRefused, delete_leased
from raftd.state_machine.kv.commands import (
    MAX_CHANGES,
    Changed,
    LeaseAge,
    LeaseClose,
    LeaseCommand,
    LeaseEnd,
    LeaseExpire,
    LeaseGrant,
    LeaseRevoke,
    SessionGrant,
)
from raftd.state_machine.kv.intervals import HIDDEN, VISIBLE
from raftd.state_machine.kv.queries import DirectLeases, Keys, Lease, Leased, Leases, LeasesFound
from raftd.state_machine.state_machine import Committed

FOUNDING = 0
"""The id of the initial lease of a cluster that was created from older data. While it exists, no
other lease is granted, because somebody may still rely on a lease that was lost with the older
cluster's last entries. It has no keys. It is closed from the start, so it cannot be renewed or
revoked; only the leader expires it."""
FOUNDING_TTL_MS = 60_000
FOUNDING_CLOSED = "it only delays new leases, because this cluster was made from older data"
INDEXES_PER_MS = 10
"""The first index of a new cluster is derived from the time: see raftd.offline.founding."""

LASTING_MS = 600_000
"""A lease with more time left than this is an expiry date, not a sign of life, so a restore keeps
it. Patroni's leader key, for example, has 30 seconds."""

_COLUMNS = "SELECT * FROM leases"
"""The last column exists only from feature level 4."""
_INSERT = (
    "INSERT INTO leases (id, granted, ttl_ms, age_ms, closed, node, uid, keys)"
    " VALUES (?, ?, ?, 0, ?, ?, ?, 0)"
)


def apply(cursor: sqlite3.Cursor, entry: Committed, command: LeaseCommand) -> Changed:
    """Execute a lease command, and return its result. Raises CommandRefused."""
    match command:
        case LeaseGrant():
            return _grant(cursor, entry, command)
        case LeaseRevoke(ids):
            existed = _end(cursor, entry, (each for each in ids if each != FOUNDING))
        case LeaseEnd(term, leases):
            found = (id_ for id_, granted in leases if _is_granted(cursor, id_, granted))
            existed = term == entry.term and _end(cursor, entry, found)
        case LeaseAge(term, ages):
            existed = term == entry.term and _set_ages(cursor, ages)
        case LeaseClose(id_, reason):
            statement = "UPDATE leases SET closed = ? WHERE id = ? AND id != ?"
            existed = cursor.execute(statement, (reason, id_, FOUNDING)).rowcount > 0
        case LeaseExpire(ids):
            statement = "UPDATE leases SET closed = ? WHERE id = ? AND direct AND closed = ''"
            existed = cursor.executemany(statement, ((EXPIRED, id_) for id_ in ids)).rowcount > 0
    return Changed(entry.index, existed)


def reset_all(cursor: sqlite3.Cursor, first_index: int, date_ms: int | None = None) -> None:
    """Turn a copied state into the initial state of a cluster whose log begins at `first_index`.

    All leases that are not `lasting` are deleted, so that nothing that their holders know is valid
    in the new cluster. Each is deleted at its own revision, because no revision has room for the
    keys of all. There are enough revisions between the last one of the old cluster and
    `first_index`. Every host that creates the cluster computes the same result. By default,
    `first_index` determines the date.
    """
    kept = lasting(cursor)
    ids = [id_ for (id_,) in cursor.execute("SELECT id FROM leases ORDER BY id") if id_ not in kept]
    for revision, id_ in enumerate(ids, first_index - len(ids)):
        entry = Committed(revision, 0, date_ms or first_index // INDEXES_PER_MS, None)
        _end(cursor, entry, (id_,))
    cursor.execute(_INSERT, (FOUNDING, first_index - 1, FOUNDING_TTL_MS, FOUNDING_CLOSED, "", 0))


def lasting(cursor: sqlite3.Cursor) -> set[int]:
    """Return the leases that only limit the lifetime of keys, and have more than LASTING_MS left.

    A session, or a lease with a lock or with one of raftd's own keys, stands for a process."""
    kept = set()
    for lease in map(_lease, cursor.execute(_COLUMNS).fetchall()):
        if lease.ttl_ms - lease.age_ms <= LASTING_MS or lease.closed or lease.direct:
            continue
        rows = cursor.execute("SELECT key FROM items WHERE lease = ? AND lease != 0", (lease.id,))
        keys = [key for (key,) in rows]
        lock_suffix = b"/%x" % lease.id
        if keys and not any(key.startswith(HIDDEN) or key.endswith(lock_suffix) for key in keys):
            kept.add(lease.id)
    return kept


def find(
    cursor: sqlite3.Cursor, wanted: Leases | DirectLeases | Leased, applied_index: int
) -> LeasesFound | Keys:
    if isinstance(wanted, Leased):
        statement = f"SELECT key FROM items WHERE lease = ? AND lease != 0 AND {VISIBLE}"  # noqa: S608
        keys = cursor.execute(statement, (wanted.lease,))
        return Keys(frozenset(key for (key,) in keys), applied_index)
    if isinstance(wanted, DirectLeases):
        rows = cursor.execute(f"{_COLUMNS} WHERE direct ORDER BY id").fetchall()
    elif wanted.ids is None:
        rows = cursor.execute(f"{_COLUMNS} ORDER BY id").fetchall()
    else:
        statement = f"{_COLUMNS} WHERE id = ?"
        found = (cursor.execute(statement, (id_,)).fetchone() for id_ in sorted({*wanted.ids}))
        rows = [row for row in found if row is not None]
    return LeasesFound(tuple(map(_lease, rows)), applied_index)


def _lease(row: tuple[Any, ...]) -> Lease:
    id_, granted, ttl_ms, age_ms, closed, writer, uid, _keys, *direct = row
    node, client, privileged = writers.parts(writer)
    return Lease(id_, granted, ttl_ms, age_ms, closed, node, uid, client, privileged, any(direct))


def _grant(cursor: sqlite3.Cursor, entry: Committed, grant: LeaseGrant) -> Changed:
    if _exists(cursor, FOUNDING):
        raise CommandRefused(
            Code.UNAVAILABLE,
            "this cluster was made from older data about a minute ago, and grants no lease yet:"
            " somebody may still hold one that it does not know",
        )
    is_direct = isinstance(grant, SessionGrant)
    id_ = entry.index if is_direct else grant.id or entry.index
    if _exists(cursor, id_):
        raise CommandRefused(Code.LEASE_EXISTS, f"lease {id_} exists already")
    cursor.execute(_INSERT, (id_, entry.index, grant.ttl_ms, "", entry.node, entry.uid))
    if is_direct:
        cursor.execute("UPDATE leases SET direct = 1 WHERE id = ?", (id_,))
    return Changed(entry.index, existed=False)


def _end(cursor: sqlite3.Cursor, entry: Committed, ids: Iterable[int]) -> bool:
    """Delete leases and their keys, up to MAX_CHANGES keys. Return whether any was deleted."""
    done = 0
    existed = False
    for id_ in ids:
        row = cursor.execute("SELECT keys FROM leases WHERE id = ?", (id_,)).fetchone()
        if row is None:
            continue
        if done + row[0] > MAX_CHANGES:
            break
        done += delete_leased(cursor, entry, done, id_)
        cursor.execute("DELETE FROM leases WHERE id = ?", (id_,))
        existed = True
    return existed


def _set_ages(cursor: sqlite3.Cursor, ages: Iterable[tuple[int, int, int]]) -> bool:
    existed = False
    for id_, granted, age_ms in ages:
        statement = "UPDATE leases SET age_ms = ? WHERE id = ? AND granted = ?"
        existed |= cursor.execute(statement, (age_ms, id_, granted)).rowcount > 0
    return existed


def _exists(cursor: sqlite3.Cursor, id_: int) -> bool:
    return cursor.execute("SELECT 1 FROM leases WHERE id = ?", (id_,)).fetchone() is not None


def _is_granted(cursor: sqlite3.Cursor, id_: int, granted: int) -> bool:
    statement = "SELECT 1 FROM leases WHERE id = ? AND granted = ?"
    return cursor.execute(statement, (id_, granted)).fetchone() is not None

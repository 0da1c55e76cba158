"""The tables of the key-value store, and how a change is numbered.

* `events` has each change of a key, and only grows at its end, until it is trimmed. An event's `id`
  is its revision and its position among the changes of that revision, from 1 on (`event_id`).
  `previous` is the event that it replaced; 0: the key did not exist. These links form a chain with
  the history of the key. If `value` is NULL, the key was deleted. If such an event has a nonzero
  `lease`, the key was deleted because that lease expired or was revoked.
* `items` points from each key that exists to its newest event, which has the value. It repeats the
  key's lease, and the index `leased` finds the keys of a lease. It has no rows for other keys.
* `deletions` has each event that deleted a key: the past of a key that is gone begins there, and so
  does its past from before it was deleted and recreated.
* `trimmed` has one row, or none: the revision up to which the history was trimmed. The states after
  this revision, and after each later one, can still be read.
* `leases` has each lease that exists. A key is never attached to a lease that is not in this table:
  when a lease expires or is revoked, its keys are deleted. A lease has at most `keys` keys: puts
  add to that number, deletions leave it as it is. From feature level 4, `direct` is 1 if the voters
  renew the lease (raftd.node.sessions).

writers.py explains the columns `uid` and `node`.

To trim the history up to a revision means: of the events up to it, keep what is still the newest
version of a key at that revision. The others are the `previous` of an event up to that revision,
and the deletions. Trimming therefore needs only one pass over the events since the previous trim.

Old versions stay in these tables so that a node can serve watches and earlier revisions without
replaying the log.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from raftd.state_machine import features

_POSITION_BITS = 16
_POSITIONS = (1 << _POSITION_BITS) - 1
MAX_REVISION = (1 << 63 - _POSITION_BITS) - 1
"""The ids of later events would be too large for SQLite."""
REVISION = f"events.id >> {_POSITION_BITS}"
"""What `revision_of` returns, in SQL."""

TABLES: Mapping[str, str] = {
    "events": "CREATE TABLE events (id INTEGER PRIMARY KEY, key BLOB NOT NULL, value BLOB,"
    " previous INTEGER NOT NULL, created INTEGER NOT NULL, version INTEGER NOT NULL,"
    " lease INTEGER NOT NULL, uid INTEGER NOT NULL, node TEXT NOT NULL,"
    " time_ms INTEGER NOT NULL) STRICT",
    "items": "CREATE TABLE items (key BLOB PRIMARY KEY NOT NULL, event INTEGER NOT NULL,"
    " created INTEGER NOT NULL, version INTEGER NOT NULL, lease INTEGER NOT NULL)"
    " STRICT, WITHOUT ROWID",
    "leased": "CREATE INDEX leased ON items (lease) WHERE lease != 0",
    "deletions": "CREATE TABLE deletions (key BLOB NOT NULL, event INTEGER NOT NULL,"
    " PRIMARY KEY (key, event)) STRICT, WITHOUT ROWID",
    "trimmed": "CREATE TABLE trimmed (one INTEGER PRIMARY KEY CHECK (one = 1),"
    " revision INTEGER NOT NULL) STRICT",
    "leases": "CREATE TABLE leases (id INTEGER PRIMARY KEY, granted INTEGER NOT NULL,"
    " ttl_ms INTEGER NOT NULL, age_ms INTEGER NOT NULL, closed TEXT NOT NULL, node TEXT NOT NULL,"
    " uid INTEGER NOT NULL, keys INTEGER NOT NULL) STRICT",
}

# If the history begins with a key of the first release (uid -1), that release may have deleted keys
# afterwards without leaving events. In that case, the history is complete only from the next event
# on.
_TRIM_FIRST_RELEASE = f"""
UPDATE trimmed SET revision = ifnull(
  (SELECT (min(id) >> {_POSITION_BITS}) - 1 FROM events
    WHERE id > (revision << {_POSITION_BITS}) + 1),
  (SELECT last_applied_index FROM position)
) WHERE (SELECT uid = -1 AND node = '' FROM events WHERE id = (revision << {_POSITION_BITS}) + 1)
"""  # noqa: S608
UPGRADES: Mapping[int, Sequence[str]] = {
    features.RELEASE_0_2: (_TRIM_FIRST_RELEASE,),
    features.RELEASE_0_4: (
        "ALTER TABLE leases ADD COLUMN direct INTEGER NOT NULL DEFAULT 0",
        "CREATE INDEX direct_leases ON leases (id) WHERE direct",
    ),
}
"""What each feature level changes. TABLES stays as it was released."""


def event_id(revision: int, position: int) -> int:
    """Return the id of an event. Position 0 is before all changes of the revision."""
    return (revision << _POSITION_BITS) + position


def last_event_id(revision: int) -> int:
    """Return the largest id that an event of this revision can have."""
    return (min(revision, MAX_REVISION) << _POSITION_BITS) + _POSITIONS


def revision_of(event: int) -> int:
    return event >> _POSITION_BITS


def bounds(prefix: bytes, after: bytes | None = None) -> tuple[str, tuple[bytes, ...]]:
    """Return an SQL condition, and its arguments, for the keys with `prefix` after `after`."""
    # One lower bound only: given two, SQLite may seek to the smaller one and walk from there.
    if after is None or after < prefix:
        condition, limits = "key >= ?", (prefix,)
    else:
        condition, limits = "key > ?", (after,)
    stem = prefix.rstrip(b"\xff")
    if not stem:
        return condition, limits
    return f"{condition} AND key < ?", (*limits, stem[:-1] + bytes([stem[-1] + 1]))

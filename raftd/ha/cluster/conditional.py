"""Conditional writes (compare-and-swap): changes keys only if they are still as they were read.

A write returns False if another client was faster, and has then changed nothing. The caller can
read again and repeat its decision. All functions raise Failure. A write is never sent twice: after
OUTCOME_UNKNOWN, only another read can tell whether it took effect.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from raftd.client import calls
from raftd.client.values import Compare, Delete, Event, Put, Txn
from raftd.ha.cluster.connection import NodeConnection

ABSENT = 0
"""The revision of a key that does not exist."""


def last_change(connection: NodeConnection, key: str, *, stale: bool = False) -> Event | None:
    """Return the put that wrote the key's current value, or None if the key does not exist.

    Unlike the key's Item, the event also tells when and on which node the value was written."""
    events = connection.do(
        calls.history(key, prefix=False, before=None, limit=1, stale=stale)
    ).events
    if not events or events[0].value is None:
        return None
    return events[0]


def write(
    connection: NodeConnection,
    revisions: Mapping[str, int],
    *changes: Put | Delete,
    only_if: Sequence[Compare] = (),
) -> bool:
    """Make all changes if each key in `revisions` was last changed at that revision, and all
    conditions in `only_if` are true. Return whether the changes were made."""
    unchanged = [Compare(key, modified=revision) for key, revision in revisions.items()]
    return connection.do(calls.txn(Txn([*only_if, *unchanged], changes))).succeeded


def write_if_value(connection: NodeConnection, old: str | None, change: Put | Delete) -> bool:
    """Make the change if its key has the value `old`, and return whether the change was made.

    If `old` is None, the key must not exist."""
    same = Compare(change.key, absent=True) if old is None else Compare(change.key, value=old)
    return write(connection, {}, change, only_if=[same])

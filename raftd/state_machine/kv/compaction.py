"""etcd's compaction: `compact` records a revision, and `check` refuses reads of older ones.

It deletes nothing. Kubernetes compacts every five minutes, and would otherwise take the history
away from everybody else. Only `Trim` frees space, which follows a compaction that is `physical`.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Sequence

from raftd.errors import Code
from raftd.state_machine.kv import reading
from raftd.state_machine.kv.changes import Changes, CommandRefused, trimmed
from raftd.state_machine.kv.commands import Put
from raftd.state_machine.kv.queries import Item
from raftd.state_machine.state_machine import Committed

KEY = b"raftd/etcd/compacted"
_DIGITS = 18


def revision_in(found: Sequence[Item]) -> int:
    """Return the revision in a read of KEY, or -1 if it is missing or root has put junk there."""
    value = found[0].value if found else b""
    return int(value) if len(value) <= _DIGITS and value.isdigit() else -1


def compact(cursor: sqlite3.Cursor, entry: Committed, revision: int, changes: Changes) -> bool:
    """Record a compaction, and return whether there was an earlier one. Raises CommandRefused."""
    if revision <= (last := _compacted(cursor)):
        raise CommandRefused(
            Code.TRIMMED, f"the history is compacted up to revision {last} already"
        )
    _check_exists(revision, entry.index - 1)
    return changes.put(cursor, entry, 0, Put(KEY, b"%d" % revision))


def check(cursor: sqlite3.Cursor, revision: int, newest: int) -> None:
    """Raises CommandRefused unless a `Select` may read at `revision`."""
    if revision > 0:
        _check_exists(revision, newest)
        if revision < (first := max(trimmed(cursor), _compacted(cursor))):
            raise CommandRefused(Code.TRIMMED, f"the history before revision {first} was compacted")


def _compacted(cursor: sqlite3.Cursor) -> int:
    return revision_in(reading.get(cursor, KEY, 0).items)


def _check_exists(revision: int, newest: int) -> None:
    if revision > newest:
        reason = f"there is no revision {revision} yet: the newest is {newest}"
        raise CommandRefused(Code.FUTURE_REVISION, reason)

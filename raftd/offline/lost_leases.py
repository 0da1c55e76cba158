"""Lists the keys that a restore or recovery deletes together with their leases."""

from __future__ import annotations

import sqlite3

from raftd.state_machine.kv import leases
from raftd.state_machine.kv.describe import show
from raftd.state_machine.kv.intervals import HIDDEN

_MAX_LISTED = 20


def describe(cursor: sqlite3.Cursor) -> list[str]:
    """Return the lines that say what `leases.reset_all` will do to the keys of this state."""
    lasting = leases.lasting(cursor)
    kept_count = own_count = 0
    deleted = []
    for key, lease in cursor.execute("SELECT key, lease FROM items WHERE lease != 0 ORDER BY key"):
        if lease in lasting:
            kept_count += 1
        elif key.startswith(HIDDEN):
            own_count += 1
        else:
            deleted.append(key)

    lines = []
    if kept_count:
        lines.append(f"Keeping {_keys(kept_count)} with more than ten minutes left to live.")
    if deleted:
        lines.append(
            f"Dropping {_keys(len(deleted))} of locks, sessions, and leases that would soon expire:"
        )
        lines += [f"  {show(key)}" for key in deleted[:_MAX_LISTED]]
    if len(deleted) > _MAX_LISTED:
        lines.append(f"  and {len(deleted) - _MAX_LISTED} more")
    if own_count:
        lines.append(f"Dropping {_keys(own_count)} under raftd/, such as the locks of services.")
    return lines


def _keys(count: int) -> str:
    return "1 key" if count == 1 else f"{count} keys"

"""Keeps other users away from administrators' leases and locks: `check`.

They may not put a key with such a lease, change or delete the key of such a lock, or get ahead in
the queue of any lock. This is decided while a command is applied, so nothing can come between the
check and the change.

`check_entry` refuses remote clients that a node has admitted by an outdated list.
"""

from __future__ import annotations

import re
import sqlite3

from raftd.errors import Code
from raftd.state_machine.kv import writers
from raftd.state_machine.kv.changes import CommandRefused, no_lease
from raftd.state_machine.kv.commands import (
    MAX_CHANGES,
    BaseCommand,
    Delete,
    DeletePrefix,
    LeaseClose,
    LeaseRevoke,
    OnBehalf,
    OnBehalfOfClient,
    Put,
    Remove,
    Txn,
    max_changes,
)
from raftd.state_machine.kv.describe import show
from raftd.state_machine.kv.intervals import between
from raftd.state_machine.kv.schema import bounds, revision_of
from raftd.workloads.keys import CLIENTS

_MAY_BE_FOR_LOCK = re.compile(rb"/[1-9a-f][0-9a-f]{0,15}\Z").search
_LOCK_KEYS = """
SELECT key, uid, node FROM (SELECT key, lease FROM items WHERE {} ORDER BY key LIMIT ?)
CROSS JOIN leases ON leases.id = lease WHERE lease != 0
AND substr(key, -length(printf('/%x', lease))) = CAST(printf('/%x', lease) AS BLOB) ORDER BY key
"""
_WHOSE = "root or the daemon's own user: use sudo"
OUTDATED = "the credentials or the rights of this client have changed"


def concern(command: BaseCommand) -> bool:
    """Return whether `check` could refuse some part of a local user's `command`, in any state."""
    if isinstance(command, Put):
        return bool(command.lease or _MAY_BE_FOR_LOCK(command.key))
    if isinstance(command, Delete):
        return bool(_MAY_BE_FOR_LOCK(command.key))
    if isinstance(command, Txn):
        return any(map(concern, (*command.then, *command.otherwise)))
    return isinstance(command, DeletePrefix)


def check(
    cursor: sqlite3.Cursor, daemon_uid: int, operation: BaseCommand, most: int = MAX_CHANGES
) -> None:
    """Raise CommandRefused if only an administrator may execute `operation` now. Only `most` keys
    of a deletion are checked, because a command that deletes more is refused anyway."""
    if isinstance(operation, Put) and operation.lease:
        _check_lease(cursor, daemon_uid, operation)
    elif isinstance(operation, (LeaseRevoke, LeaseClose)):
        # A client that chooses ids may have owned a lease with this id a moment ago.
        for lease in operation.ids if isinstance(operation, LeaseRevoke) else (operation.id,):
            _check_owner(cursor, daemon_uid, lease)
    if isinstance(operation, Remove) and operation.end:
        keys, limits = between(operation.key, operation.end)
    elif isinstance(operation, Remove) and _MAY_BE_FOR_LOCK(operation.key):
        (keys, limits), most = between(operation.key, b""), 1
    elif isinstance(operation, DeletePrefix):
        keys, limits = bounds(operation.prefix)
        most = most if operation.limit is None else min(operation.limit, most)
    elif isinstance(operation, (Put, Delete)) and _MAY_BE_FOR_LOCK(operation.key):
        keys, limits, most = "key = ?", (operation.key,), 1
    else:
        return
    for key, uid, node in cursor.execute(
        _LOCK_KEYS.format(keys), (*limits, max(0, most))
    ).fetchall():
        if _is_administrators(uid, node, daemon_uid):
            raise CommandRefused(
                Code.NOT_PERMITTED, f"the key {_shown(key)} is for a lock of {_WHOSE}"
            )


def entry_key(client: str) -> bytes:
    """Return the key that has the credentials and rights of a remote client."""
    return f"{CLIENTS}{client}".encode()


def check_entry(cursor: sqlite3.Cursor, wanted: OnBehalf, feature_level: int) -> None:
    """Raise CommandRefused if the client's entry has changed since a node looked up its rights."""
    if not isinstance(wanted, OnBehalfOfClient):
        if feature_level >= OnBehalfOfClient.feature_level:
            reason = "the node that sent this command has not applied feature level 4 yet"
            raise CommandRefused(Code.NOT_UPGRADED, reason)
    elif wanted.entry_revision:
        statement = "SELECT event FROM items WHERE key = ?"
        row = cursor.execute(statement, (entry_key(wanted.client),)).fetchone()
        if row is None or revision_of(row[0]) != wanted.entry_revision:
            raise CommandRefused(Code.UNAVAILABLE, OUTDATED)


def check_on_behalf(cursor: sqlite3.Cursor, wanted: OnBehalf, operation: BaseCommand) -> None:
    """Run `check`, and also enforce the `limits` of a remote client."""
    check(cursor, wanted.daemon_uid, operation, max_changes(wanted.command))
    if wanted.limits is None:
        return
    if isinstance(operation, Put) and operation.lease:
        _check_client(cursor, wanted.client, operation.lease)
    elif isinstance(operation, LeaseClose):
        _check_client(cursor, wanted.client, operation.id)
    elif isinstance(operation, LeaseRevoke):
        for lease in operation.ids:
            _check_client(cursor, wanted.client, lease)
            keys = cursor.execute("SELECT key FROM items WHERE lease = ? AND lease != 0", (lease,))
            if not all(key.startswith(wanted.limits) for (key,) in keys.fetchall()):
                reason = f"lease {lease} has keys that this client may not delete"
                raise CommandRefused(Code.NOT_PERMITTED, reason)


def _check_client(cursor: sqlite3.Cursor, client: str, lease: int) -> None:
    owner = cursor.execute("SELECT node FROM leases WHERE id = ?", (lease,)).fetchone()
    if owner is not None and writers.parts(owner[0])[1] not in {client, writers.IMPORTED}:
        raise CommandRefused(Code.NOT_PERMITTED, f"lease {lease} belongs to somebody else")


def _check_owner(cursor: sqlite3.Cursor, daemon_uid: int, lease: int) -> bool:
    """Raise CommandRefused if an administrator owns the lease. Else return whether it exists."""
    owner = cursor.execute("SELECT uid, node FROM leases WHERE id = ?", (lease,)).fetchone()
    if owner is not None and _is_administrators(owner[0], owner[1], daemon_uid):
        raise CommandRefused(Code.NOT_PERMITTED, f"lease {lease} belongs to {_WHOSE}")
    return owner is not None


def _check_lease(cursor: sqlite3.Cursor, daemon_uid: int, put: Put) -> None:
    if not _check_owner(cursor, daemon_uid, put.lease):
        raise no_lease(put.lease)
    if put.key.endswith(b"/%x" % put.lease):
        # The key would keep the revision that created it, and so come before the lock's holder.
        statement = "SELECT 1 FROM items WHERE key = ? AND lease != ?"
        if cursor.execute(statement, (put.key, put.lease)).fetchone():
            reason = f"the key {_shown(put.key)} exists, so it cannot queue for a lock: delete it"
            raise CommandRefused(Code.NOT_PERMITTED, reason)


def _is_administrators(uid: int, node: str, daemon_uid: int) -> bool:
    return writers.is_administrator(uid, daemon_uid) or writers.parts(node)[2]


def _shown(key: bytes) -> str:
    """Format `key` for a result, which is hashed and must not depend on the Unicode version."""
    return show(key) if key.isascii() else f"0x{key[:20].hex()}…"

"""Keeps a deletion from breaking a lock.

Each holder and waiter of the lock NAME has the key NAME/LEASE. If the holder's key is deleted, the
next waiter begins while the holder is still working. The calls that `checks` builds raise Refused
if a deletion would remove such a key.
"""

from __future__ import annotations

import re
from binascii import a2b_base64
from collections.abc import Iterable, Iterator, Sequence
from functools import partial

from raftd.client import calls
from raftd.client.calls import Call, Parameters
from raftd.client.nesting import check_depth
from raftd.client.pool import Pool
from raftd.client.protocol import KV, LEASES
from raftd.client.values import Delete, Operation, Text, Txn
from raftd.errors import Refused

_LOCK_KEY = re.compile(rb"(.+)/([1-9a-f][0-9a-f]{0,15})", re.DOTALL)
_MAX_READS = 16
"""For more keys than this, one list of all locks is faster than reading each key."""


async def check(pool: Pool, operations: Iterable[Operation], timeout: float | None) -> None:
    """Raise Refused if one of the operations would delete the key of a lock."""
    for call in checks(operations):
        await pool.do(call, timeout)


def checks(operations: Iterable[Operation]) -> list[Call[None]]:
    """Return the calls that check the operations. Most operations need none."""
    operations = list(operations)
    check_depth(operations)
    deletions = list(_deletions(operations))
    prefixes = [_as_bytes(deletion.key) for deletion in deletions if deletion.prefix]
    keys = [_as_bytes(deletion.key) for deletion in deletions if not deletion.prefix]
    keys = [key for key in keys if _LOCK_KEY.fullmatch(key)]
    if prefixes or len(keys) > _MAX_READS:
        return [Call(f"{LEASES}.Locks", {}, partial(_check_locks, prefixes, keys))]
    return [_read(key) for key in keys]


def refusal(lock: bytes) -> Refused:
    name = lock.decode(errors="backslashreplace")
    return Refused(
        f'refused: the deletion would break the lock "{name}", which is in use. Wait until the lock'
        " is released, delete only the other keys, or force the deletion",
        code="lock-in-use",
    )


def _as_bytes(key: Text) -> bytes:
    # A program of 0.7.0 can load this module beside its own `calls`, which has no `as_bytes`.
    return key.encode("utf-8", "surrogateescape") if isinstance(key, str) else key


def _deletions(operations: Iterable[Operation]) -> Iterator[Delete]:
    for operation in operations:
        if isinstance(operation, Delete):
            yield operation
        elif isinstance(operation, Txn):
            yield from _deletions((*operation.then, *operation.otherwise))


def _check_locks(prefixes: Sequence[bytes], keys: Sequence[bytes], reply: Parameters) -> None:
    exact = set(keys)
    for claim in reply["claims"]:
        lock = a2b_base64(claim["lock"])
        key = b"%s/%x" % (lock, claim["lease"])
        if key in exact or key.startswith(tuple(prefixes)):
            raise refusal(lock)


def _read(key: bytes) -> Call[None]:
    return Call(f"{KV}.Range", {"prefix": calls.wire(key), "limit": 1}, partial(_check_key, key))


def _check_key(key: bytes, reply: Parameters) -> None:
    lock, _, lease = key.rpartition(b"/")
    for item in reply["items"]:
        if a2b_base64(item["key"]) == key and item.get("lease") == int(lease, 16):
            raise refusal(lock)

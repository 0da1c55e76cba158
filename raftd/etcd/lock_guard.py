"""Prevents a client from taking a lock if its lease expired while it was waiting.

`etcdctl lock` 3.4, and `elect` in all versions, do not check their own key again after waiting.
Their last query asks for the newest key under NAME/ that is older than their own. The node reads
their `own_key` in the same query, and calls `check` if neither key exists.
"""

from __future__ import annotations

from raftd.errors import CallFailed, Code
from raftd.etcd import status
from raftd.etcd.call import Call
from raftd.etcd.status import Failure
from raftd.state_machine.kv.commands import Select
from raftd.state_machine.kv.locks import key_of


def queue_of(name: bytes) -> tuple[bytes, bytes]:
    """Return the interval of all keys under NAME/."""
    return name + b"/", name + b"0"


def predecessor(name: bytes, created: int) -> Select:
    return Select(*queue_of(name), 1, sort="created", descending=True, max_created=created - 1)


def applies_to(select: Select) -> bool:
    created = select.max_created + 1
    return 1 < created < 2**63 and select == predecessor(select.key[:-1], created)


def own_key(select: Select, revision: int = 0) -> Select:
    """Return the query for the key of the waiter that has sent `select`."""
    created = select.max_created + 1
    return Select(
        select.key,
        select.end,
        1,
        revision,
        keys_only=True,
        min_created=created,
        max_created=created,
    )


async def check(call: Call, select: Select) -> None:
    """Raise Failure if the missing key was a waiter's. Unrelated queries of the same shape pass."""
    wanted = own_key(select, select.max_created + 1)
    store = call.api.intervals
    try:
        found = await store.select(wanted, stale=True, caller=call.caller, timeout=call.timeout)
        is_lost = any(item.key == key_of(select.key[:-1], item.lease) for item in found.items)
    except CallFailed as error:
        if error.code != Code.TRIMMED:
            raise
        is_lost = True
    if is_lost:
        raise Failure(status.LEASE_NOT_FOUND)

"""Translates KV requests into store operations. An invalid request raises Failure."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable
from typing import Final

from raftd.etcd import status
from raftd.etcd.messages import ONEOF, Message
from raftd.etcd.status import Failure, invalid
from raftd.state_machine.kv.commands import (
    MAX_OPERATIONS,
    Assign,
    Condition,
    Remove,
    Select,
    Transaction,
)

Operation = Select | Assign | Remove | Transaction

# In the order of etcd's enums.
_SORTS: Final = ("key", "version", "created", "modified", "value")
_SIGNS: Final = ("=", ">", "<", "!=")
_SUBJECTS: Final = ("version", "created", "modified", "value", "lease")
_OPERANDS = ("version", "create_revision", "mod_revision", "value", "lease")
_DESCEND = 2


def key_of(request: Message) -> bytes:
    key: bytes = request.key
    if not key:
        raise Failure(status.EMPTY_KEY)
    return key


def select_of(request: Message) -> Select:
    key = key_of(request)
    order = request.sort_order
    target: int = request.sort_target
    if not (0 <= order <= _DESCEND and 0 <= target < len(_SORTS)):
        raise Failure(status.INVALID_SORT)
    return Select(
        key,
        request.range_end,
        request.limit,
        request.revision,
        _SORTS[target],
        order == _DESCEND,
        request.keys_only,
        request.count_only,
        request.min_mod_revision,
        request.max_mod_revision,
        request.min_create_revision,
        request.max_create_revision,
    )


def assign_of(request: Message) -> Assign:
    key = key_of(request)
    value = request.value
    lease = request.lease
    if request.ignore_value and value:
        raise Failure(status.VALUE_PROVIDED)
    if request.ignore_lease and lease:
        raise Failure(status.LEASE_PROVIDED)
    return Assign(key, value, lease, request.prev_kv, request.ignore_value, request.ignore_lease)


def remove_of(request: Message) -> Remove:
    return Remove(key_of(request), request.range_end, request.prev_kv)


def condition_of(compare: Message) -> Condition:
    target: int = compare.target
    result: int = compare.result
    if not (0 <= target < len(_SUBJECTS) and 0 <= result < len(_SIGNS)):
        raise invalid("a comparison has an unknown target or result")
    operand = getattr(compare, _OPERANDS[target])
    return Condition(key_of(compare), compare.range_end, _SUBJECTS[target], _SIGNS[result], operand)


class Translation:
    """Translates and validates a TxnRequest.

    `txn` is the result. `is_serializable` is true if it consists only of serializable reads."""

    def __init__(self, request: Message) -> None:
        self.is_serializable = True
        self._left = MAX_OPERATIONS
        """How many more comparisons and operations are allowed, across all nesting levels."""
        self.txn = self._transaction(request)
        for branch in (self.txn.then, self.txn.otherwise):
            if len(branch) > 1 or any(isinstance(each, Transaction) for each in branch):
                _changes(branch)

    def _transaction(self, request: Message) -> Transaction:
        self._left -= len(request.compare) + len(request.success) + len(request.failure)
        if self._left < 0:
            raise Failure(status.TOO_MANY_OPERATIONS)
        self.is_serializable &= bool(request.success or request.failure)
        return Transaction(
            tuple(map(condition_of, request.compare)),
            tuple(map(self._operation, request.success)),
            tuple(map(self._operation, request.failure)),
        )

    def _operation(self, request: Message) -> Operation:
        self.is_serializable &= request.request_range.serializable
        match request.WhichOneof(ONEOF):
            case "request_range":
                return select_of(request.request_range)
            case "request_put":
                return assign_of(request.request_put)
            case "request_delete_range":
                return remove_of(request.request_delete_range)
            case "request_txn":
                return self._transaction(request.request_txn)
        raise Failure(status.KEY_NOT_FOUND)


def _changes(branch: tuple[Operation, ...]) -> tuple[set[bytes], list[Remove]]:
    """Return the keys that a branch may put, and its deletions.

    Raises Failure if, for any outcome of the comparisons, a key is put twice or both put and
    deleted. Like etcd, this ignores deletions without an upper bound, and those in a later nested
    transaction."""
    put: set[bytes] = set()
    removals = [each for each in branch if isinstance(each, Remove)]
    for operation in branch:
        if isinstance(operation, Transaction):
            # Only one of its two branches runs, so both may put the same key.
            then_keys, then_removals = _changes(operation.then)
            otherwise_keys, otherwise_removals = _changes(operation.otherwise)
            _add(then_keys | otherwise_keys, put, removals)
            removals += then_removals + otherwise_removals
    _add((each.key for each in branch if isinstance(each, Assign)), put, removals)
    return put, removals


def _add(new: Iterable[bytes], put: set[bytes], removals: list[Remove]) -> None:
    """Add the `new` keys to `put`. Raise Failure if one of them is already put, or is deleted."""
    keys = sorted(new)
    if not keys:
        return
    expected = len(put) + len(keys)
    put.update(keys)
    if len(put) < expected:
        raise Failure(status.DUPLICATE_KEY)
    for removal in removals:
        end = removal.end or removal.key + b"\0"
        deletes_a_key = bisect_left(keys, removal.key) < bisect_left(keys, end)
        if deletes_a_key:
            raise Failure(status.DUPLICATE_KEY)

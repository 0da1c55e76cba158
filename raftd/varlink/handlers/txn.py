"""Transactions on the socket: `to_txn` converts their parameters, and `reply` their outcome.

`Compare` and `Operation` are the types of the same names in io.raftd.KV.varlink.
"""

from __future__ import annotations

from typing import Annotated

import msgspec

from raftd.errors import Invalid
from raftd.state_machine.kv import commands
from raftd.state_machine.kv.commands import MAX_OPERATIONS, MAX_RANGE, Sign, Subject, Txn
from raftd.state_machine.kv.outcome import Done, Outcome
from raftd.state_machine.kv.queries import Item
from raftd.state_machine.kv.transactions import MAX_DEPTH, TOO_DEEP, TOO_LONG
from raftd.varlink.handlers.call import Reply, invalid
from raftd.varlink.idl import INT
from raftd.varlink.protocol import KV, CallError

Positive = Annotated[int, msgspec.Meta(ge=1, le=2**63 - 1)]

_NUMBERS: tuple[Subject, ...] = ("version", "created", "modified", "lease", "held")

_ALLOWED_FIELDS = {
    "put": {"value", "lease"},
    "get": {"prefix", "limit"},
    "delete": {"prefix", "limit"},
    "txn": set[str](),
}


class Compare(msgspec.Struct, frozen=True, forbid_unknown_fields=True, rename={"sign": "is"}):
    key: bytes
    sign: Sign | None = None
    value: bytes | None = None
    version: INT | None = None
    created: INT | None = None
    modified: INT | None = None
    lease: INT | None = None
    absent: bool | None = None
    held: INT | None = None


class Operation(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    put: bytes | None = None
    value: bytes | None = None
    lease: Positive | None = None
    get: bytes | None = None
    delete: bytes | None = None
    prefix: bool | None = None
    limit: Positive | None = None
    txn: Inner | None = None


class Inner(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    compare: list[Compare] | None = None
    then: list[Operation] | None = None
    otherwise: list[Operation] | None = None


def check_length(parameters: msgspec.Raw) -> None:
    """Raise CallError for an oversized transaction, before its operations are decoded.

    Counting braces is enough: no string in a transaction contains one, and each comparison or
    operation has one, or two if it is a nested transaction."""
    if bytes(parameters).count(b"{") > 2 * MAX_OPERATIONS + 1:
        raise CallError(f"{KV}.Invalid", {"reason": TOO_LONG})


def to_txn(
    compare: list[Compare] | None,
    then: list[Operation] | None,
    otherwise: list[Operation] | None,
    where: str = "",
) -> Txn:
    """Convert the parameters to a store transaction.

    Raises Invalid, or CallError with the path of the invalid part, as in "then[2].txn.compare[0]".
    """
    if where.count(".txn.") >= MAX_DEPTH:
        raise Invalid(TOO_DEEP)
    comparisons = []
    for number, comparison in enumerate(compare or ()):
        comparisons.append(_compare(comparison, f"{where}compare[{number}]"))
    return Txn(
        tuple(comparisons), _branch(then, f"{where}then"), _branch(otherwise, f"{where}otherwise")
    )


def _branch(given: list[Operation] | None, where: str) -> tuple[commands.Operation, ...]:
    operations = []
    for number, operation in enumerate(given or ()):
        operations.append(_operation(operation, f"{where}[{number}]"))
    return tuple(operations)


def _compare(given: Compare, where: str) -> commands.Compare:
    """Convert a comparison. Raises CallError unless it has exactly one subject."""
    sign = given.sign or "="
    comparisons: list[commands.Compare] = []
    if given.value is not None:
        comparisons.append(commands.Compare(given.key, "value", sign, given.value))
    if given.absent:
        comparisons.append(commands.Compare(given.key, "created", sign, 0))
    for subject in _NUMBERS:
        number = getattr(given, subject)
        if number is not None:
            comparisons.append(commands.Compare(given.key, subject, sign, number))
    if len(comparisons) != 1:
        raise invalid(where)
    return comparisons[0]


def _operation(given: Operation, where: str) -> commands.Operation:
    """Convert an operation. Raises CallError unless it has one kind and only that kind's fields."""
    values = msgspec.structs.asdict(given).items()
    present = {name for name, value in values if value is not None and value is not False}
    kinds = present & _ALLOWED_FIELDS.keys()
    if len(kinds) != 1:
        raise invalid(where)
    (kind,) = kinds
    other_fields = present - kinds
    if not other_fields <= _ALLOWED_FIELDS[kind]:
        raise invalid(where)
    if given.limit is not None and not given.prefix:
        raise invalid(where)
    if given.put is not None and given.value is not None:
        return commands.Put(given.put, given.value, given.lease or 0)
    if given.get is not None:
        limit = min(given.limit or MAX_RANGE, MAX_RANGE)
        return commands.Range(given.get, limit) if given.prefix else commands.Get(given.get)
    if given.delete is not None:
        if given.prefix:
            return commands.DeletePrefix(given.delete, given.limit)
        return commands.Delete(given.delete)
    if given.txn is not None:
        return to_txn(given.txn.compare, given.txn.then, given.txn.otherwise, f"{where}.txn.")
    raise invalid(where)


def reply(outcome: Outcome) -> Reply:
    fields: dict[str, object] = {
        "succeeded": outcome.succeeded,
        "revision": outcome.revision,
        "failed": outcome.failed,
        "results": [_done(result) for result in outcome.results],
    }
    if outcome.results_lost:
        fields["results_lost"] = outcome.results_lost
    return fields


def _done(done: Done) -> Reply:
    fields: dict[str, object] = {
        "items": [item(stored) for stored in done.items],
        "more": done.more,
        "deleted": done.deleted,
    }
    if done.txn is not None:
        fields["txn"] = reply(done.txn)
    return fields


def item(stored: Item) -> Reply:
    fields = {
        "key": stored.key,
        "value": stored.value,
        "created": stored.created,
        "modified": stored.modified,
        "version": stored.version,
        "revision": stored.modified,
    }
    if stored.lease:
        fields["lease"] = stored.lease
    return fields

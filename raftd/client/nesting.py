"""`check_depth`: refuses deeply nested transactions before they exhaust Python's stack."""

from __future__ import annotations

from collections.abc import Iterable

from raftd.client.limits import MAX_DEPTH, TOO_DEEP
from raftd.client.values import Operation, Txn
from raftd.errors import Invalid


def check_depth(operations: Iterable[Operation]) -> None:
    """Raise Invalid if transactions are nested so deeply that recursive code must not read them."""
    for _ in range(MAX_DEPTH + 1):
        nested = [operation for operation in operations if isinstance(operation, Txn)]
        if not nested:
            return
        operations = [inner for outer in nested for inner in (*outer.then, *outer.otherwise)]
    raise Invalid(TOO_DEEP)

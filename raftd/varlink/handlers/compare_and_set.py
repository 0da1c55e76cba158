"""io.raftd.KV.CompareAndSet: `to_txn` builds its transaction, and `reply` converts the outcome."""

from __future__ import annotations

from raftd.state_machine.kv.commands import Compare, Delete, Get, Put, Txn
from raftd.state_machine.kv.outcome import Outcome
from raftd.varlink.handlers.call import Reply, invalid
from raftd.varlink.protocol import KV, CallError


def to_txn(
    key: bytes,
    expected_revision: int | None,
    expected_value: bytes | None,
    absent: bool | None,
    value: bytes | None,
) -> Txn:
    """Build the transaction. Raises CallError unless exactly one expectation is given."""
    given: dict[str, Compare] = {}
    if expected_revision is not None:
        given["expected_revision"] = Compare(key, "modified", "=", expected_revision)
    if expected_value is not None:
        given["expected_value"] = Compare(key, "value", "=", expected_value)
    if absent:
        given["absent"] = Compare(key, "modified", "=", 0)
    if len(given) > 1:
        raise invalid(list(given)[1])
    if not given or (expected_revision or 0) < 0:
        raise invalid("expected_revision")
    change = Delete(key) if value is None else Put(key, value)
    return Txn(tuple(given.values()), (change,), (Get(key),))


def reply(txn: Txn, outcome: Outcome) -> Reply:
    """Return the reply if the comparison succeeded, or else raise CallError (CompareFailed)."""
    if outcome.succeeded:
        # A missing key passes only the comparison with revision 0.
        existed = txn.compare[0].operand != 0
        return {"revision": outcome.revision, "existed": existed}
    items = outcome.results[0].items
    current: dict[str, object] = {"revision": 0, "value": None}
    if items:
        current = {"revision": items[0].modified, "value": items[0].value}
    raise CallError(f"{KV}.CompareFailed", current)

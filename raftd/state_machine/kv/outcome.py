"""Builds the answer to a `Txn` from the transaction, its result, and the values that it read.

`reads` returns what has to be read after the transaction was applied, and `outcome` combines them.
"""

from __future__ import annotations

from collections.abc import Iterator

import msgspec

from raftd.state_machine.kv.commands import Decided, Get, Operation, Put, Range, Txn
from raftd.state_machine.kv.queries import MAX_QUICK, Item, Items, ReadAt
from raftd.state_machine.kv.schema import event_id
from raftd.state_machine.kv.transactions import branch


class Done(msgspec.Struct, frozen=True):
    """The result of one operation: `items` and `more` for a read, the number of `deleted` keys for
    a deletion, or `txn` for a nested transaction."""

    items: tuple[Item, ...] = ()
    more: bool = False
    deleted: int = 0
    txn: Outcome | None = None


class Outcome(msgspec.Struct, frozen=True):
    """The result of a transaction. `failed` has the numbers of the false comparisons, from 0 on.
    `results` has one item for each operation of `then`, or of `otherwise` if a comparison failed.

    `results_lost` says why `results` is empty: the transaction has changed keys, but this node
    no longer has the values that were read, for example because the history was trimmed.
    """

    revision: int
    failed: tuple[int, ...]
    results: tuple[Done, ...]
    results_lost: str | None = None

    @property
    def succeeded(self) -> bool:
        return not self.failed


def reads(txn: Txn, decided: Decided) -> ReadAt | None:
    """Return the query for the values that the transaction read, or None if it read nothing."""
    failed = iter(decided.failed)
    event = event_id(decided.revision, 0)
    found = []
    for operation, count in zip(branch(txn, lambda _: next(failed)), decided.counts, strict=True):
        if isinstance(operation, Get | Range):
            found.append((event, operation))
        event += count
    if not found:
        return None
    quick = len(found) <= MAX_QUICK and all(isinstance(read, Get) for _, read in found)
    return ReadAt(quick, tuple(found))


def outcome(txn: Txn, decided: Decided, pages: tuple[Items, ...]) -> Outcome:
    """Build the outcome of an applied transaction. `pages` are the answers to `reads`."""
    return _outcome(txn, decided.revision, iter(decided.failed), iter(decided.counts), iter(pages))


def _outcome(
    txn: Txn,
    revision: int,
    failed: Iterator[tuple[int, ...]],
    counts: Iterator[int],
    pages: Iterator[Items],
) -> Outcome:
    def done(operation: Operation) -> Done:
        if isinstance(operation, Txn):
            return Done(txn=_outcome(operation, revision, failed, counts, pages))
        count = next(counts)
        if isinstance(operation, Get | Range):
            page = next(pages)
            return Done(page.items, page.more)
        return Done(deleted=0 if isinstance(operation, Put) else count)

    false = next(failed)
    return Outcome(revision, false, tuple(map(done, txn.otherwise if false else txn.then)))

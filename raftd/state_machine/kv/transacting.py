"""Transactions on intervals of keys: `run` applies one, `reads` and `outcome` make its answer.

`run` only compares and changes. The node that was asked finds the rest in the history afterwards
(selecting.py), so the other nodes pay nothing for a large read.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Iterable, Iterator
from contextlib import nullcontext

from raftd.errors import Code
from raftd.state_machine.kv import compaction, reading
from raftd.state_machine.kv.changes import Changes, TooMuch, no_lease
from raftd.state_machine.kv.commands import (
    MAX_CHANGES,
    Assign,
    Condition,
    Decided,
    Invalid,
    Put,
    Remove,
    Select,
    Transaction,
)
from raftd.state_machine.kv.intervals import between
from raftd.state_machine.kv.queries import Found, Recall, Transacted
from raftd.state_machine.kv.schema import REVISION, event_id, last_event_id
from raftd.state_machine.kv.transactions import SIGNS, Guard, problem_with, undone_if_refused
from raftd.state_machine.state_machine import Committed

MAX_COMPARED_KEYS = 250_000
MAX_STORED_BYTES = 16 << 20
"""Of stored values that one transaction compares or keeps. Results depend on both limits."""
_FEW = 8
_COLUMNS = {
    "value": "(SELECT value FROM events WHERE id = event)",
    "version": "version",
    "created": "created",
    "modified": REVISION.replace("events.id", "event"),
    "lease": "lease",
}
_SIZE = "(SELECT length(value) FROM events WHERE id = event)"

Step = Select | Assign | Remove
Failed = tuple[tuple[int, ...], ...]


class Effort:
    """What a transaction may still look at. Its size says nothing about that, and all later writes
    wait for it."""

    def __init__(self) -> None:
        self.keys = MAX_COMPARED_KEYS
        self._bytes = MAX_STORED_BYTES

    def spend(self, keys: int, size: int) -> None:
        """Raises TooMuch."""
        self.keys -= keys
        self._bytes -= size
        if self.keys < 0 or self._bytes < 0:
            raise TooMuch(
                Code.READS_TOO_MUCH,
                f"a transaction compares at most {MAX_COMPARED_KEYS} keys, and compares or keeps"
                f" at most {MAX_STORED_BYTES} bytes of stored values: split it",
            )


def parts(txn: Transaction) -> Iterator[Condition | Step]:
    """Everything in both branches, at any depth."""
    yield from txn.compare
    for each in (*txn.then, *txn.otherwise):
        if isinstance(each, Transaction):
            yield from parts(each)
        else:
            yield each


def _steps(txn: Transaction, has_failed: Callable[[Transaction], object]) -> Iterator[Step]:
    for each in txn.otherwise if has_failed(txn) else txn.then:
        if isinstance(each, Transaction):
            yield from _steps(each, has_failed)
        else:
            yield each


def decide(cursor: sqlite3.Cursor, txn: Transaction, effort: Effort) -> tuple[Failed, list[Step]]:
    """The first false comparison of each transaction that is reached, and the operations to do.
    Raises TooMuch."""
    failed: list[tuple[int, ...]] = []

    def compare(each: Transaction) -> tuple[int, ...]:
        false = ((n,) for n, one in enumerate(each.compare) if not _holds(cursor, one, effort))
        failed.append(next(false, ()))
        return failed[-1]

    steps = list(_steps(txn, compare))
    return tuple(failed), steps


def _holds(cursor: sqlite3.Cursor, condition: Condition, effort: Effort) -> bool:
    keys, limits = between(condition.key, condition.end)
    rows = f"FROM (SELECT * FROM items WHERE {keys} LIMIT ?)"  # noqa: S608
    arguments = *limits, effort.keys + 1
    is_value = condition.subject == "value"
    if is_value:
        effort.spend(0, cursor.execute(f"SELECT sum({_SIZE}) {rows}", arguments).fetchone()[0] or 0)
    count, for_all = cursor.execute(
        f"SELECT count(*), min({_COLUMNS[condition.subject]} {condition.sign} ?) {rows}",
        (condition.operand, *arguments),
    ).fetchone()
    effort.spend(count, 0)
    return bool(for_all) if count else not is_value and SIGNS[condition.sign](0, condition.operand)


def run(
    cursor: sqlite3.Cursor,
    entry: Committed,
    txn: Transaction,
    changes: Changes,
    guard: Guard | None = None,
) -> Decided | Invalid:
    """Do `txn`, or nothing. Raises TooMuch: as in etcd, first for puts, and then for reads."""
    if (problem := problem_with(txn)) is not None:
        return Invalid(problem)
    effort = Effort()
    failed, steps = decide(cursor, txn, effort)
    writes = {
        place: _put_of(cursor, each, effort, changes) if isinstance(each, Assign) else each
        for place, each in enumerate(steps)
        if not isinstance(each, Select)
    }
    for each in steps:
        if isinstance(each, Select):
            compaction.check(cursor, each.revision, entry.index - 1)
    counts = [0] * len(steps)
    done = 0
    is_many = len(writes) > 1 or any(isinstance(each, Remove) and each.end for each in steps)
    with undone_if_refused(cursor) if is_many else nullcontext():
        for place, write in writes.items():
            if guard is not None:
                guard(write)
            counts[place] = _write(cursor, entry, done, write, changes)
            done += counts[place]
    return Decided(entry.index, failed, tuple(counts))


def _put_of(cursor: sqlite3.Cursor, assign: Assign, effort: Effort, changes: Changes) -> Put:
    value, lease = assign.value, assign.lease
    if assign.keep_value or assign.keep_lease:
        found = reading.get(cursor, assign.key, 0).items
        if not found:
            raise TooMuch(Code.NO_SUCH_KEY, "a key that does not exist has nothing to keep")
        effort.spend(0, len(found[0].value))
        if assign.keep_value:
            value = found[0].value
            changes.copied_bytes += len(value)
        if assign.keep_lease:
            lease = found[0].lease
    if lease and not cursor.execute("SELECT 1 FROM leases WHERE id = ?", (lease,)).fetchone():
        raise no_lease(lease)
    return Put(assign.key, value, lease)


def _write(
    cursor: sqlite3.Cursor, entry: Committed, done: int, write: Put | Remove, changes: Changes
) -> int:
    """Returns how many keys it has changed."""
    count = 1
    if isinstance(write, Put):
        changes.put(cursor, entry, done, write)
    else:
        count = changes.remove(cursor, entry, done, write, MAX_CHANGES - done + 1)
    if done + count > MAX_CHANGES:
        reason = f"a request changes at most {MAX_CHANGES} keys: delete smaller ranges"
        raise TooMuch(Code.TOO_MANY_KEYS, reason)
    return count


def reads(txn: Transaction, decided: Decided) -> Recall | None:
    """What `outcome` needs, if anything."""
    failed = iter(decided.failed)
    event = event_id(decided.revision, 0)
    found = []
    for each, count in zip(_steps(txn, lambda _: next(failed)), decided.counts, strict=True):
        if isinstance(each, Select):
            found.append((last_event_id(each.revision) if each.revision > 0 else event, each))
        elif each.previous and count:
            found.append((event, Select(each.key, each.end if isinstance(each, Remove) else b"")))
        event += count
    quick = len(found) <= _FEW and not any(each.end or each.revision > 0 for _, each in found)
    return Recall(quick, tuple(found)) if found else None


def outcome(txn: Transaction, decided: Decided, found: Iterable[Found]) -> Transacted:
    """`found` are the answers to `reads`."""
    return _outcome(txn, decided.revision, iter(decided.failed), iter(decided.counts), iter(found))


def _outcome(
    txn: Transaction,
    revision: int,
    failed: Iterator[tuple[int, ...]],
    counts: Iterator[int],
    found: Iterator[Found],
) -> Transacted:
    succeeded = not next(failed)
    results: list[Found | Transacted] = []
    for each in txn.then if succeeded else txn.otherwise:
        if isinstance(each, Transaction):
            results.append(_outcome(each, revision, failed, counts, found))
            continue
        count = next(counts)
        if isinstance(each, Select):
            read = next(found)
            results.append(Found(read.items, read.count, read.more, revision))
        else:
            previous = next(found).items if each.previous and count else ()
            results.append(Found(previous, count, False, revision))
    return Transacted(revision, succeeded, tuple(results))

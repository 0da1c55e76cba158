"""Transactions on intervals of keys: `run` applies one, `reads` and `outcome` build its answer.

`run` only compares and changes. The node that was asked finds the rest in the history afterwards
(selecting.py), so the other nodes pay nothing for a large read.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Iterable, Iterator
from contextlib import nullcontext

from raftd.errors import Code
from raftd.state_machine.kv import compaction, reading
from raftd.state_machine.kv.changes import Changes, CommandRefused, no_lease
from raftd.state_machine.kv.commands import (
    Assign,
    Condition,
    Decided,
    Invalid,
    Put,
    Remove,
    Select,
    Transaction,
    max_changes,
)
from raftd.state_machine.kv.intervals import HIDDEN, between
from raftd.state_machine.kv.queries import MAX_QUICK, Found, Recall, Transacted
from raftd.state_machine.kv.schema import REVISION, event_id, last_event_id
from raftd.state_machine.kv.transactions import (
    MAX_KEY_BYTES,
    SIGNS,
    Guard,
    problem_with,
    undone_if_refused,
)
from raftd.state_machine.state_machine import Committed

MAX_COMPARED_KEYS = 250_000
MAX_STORED_BYTES = 16 << 20
"""The most bytes of stored values that one transaction compares or keeps. Results depend on both
limits."""
_COLUMNS = {
    "value": "(SELECT value FROM events WHERE id = event)",
    "version": "version",
    "created": "created",
    "modified": REVISION.replace("events.id", "event"),
    "lease": "lease",
}
_NUMBER_OF_KEY = {
    subject: f"SELECT {_COLUMNS[subject]} FROM items WHERE key = ?"  # noqa: S608
    for subject in ("version", "created", "modified")
}
_SIZE = "(SELECT length(value) FROM events WHERE id = event)"

Step = Select | Assign | Remove
Failed = tuple[tuple[int, ...], ...]


class Effort:
    """The remaining work budget of a transaction. The size of a transaction does not bound its
    work, and all later writes wait for it."""

    def __init__(self) -> None:
        self.keys = MAX_COMPARED_KEYS
        self._bytes = MAX_STORED_BYTES

    def spend(self, keys: int, size: int) -> None:
        """Charge `keys` keys and `size` bytes. Raises CommandRefused if that exceeds the budget."""
        self.keys -= keys
        self._bytes -= size
        if self.keys < 0 or self._bytes < 0:
            raise CommandRefused(
                Code.READS_TOO_MUCH,
                f"a transaction compares at most {MAX_COMPARED_KEYS} keys, and compares or keeps"
                f" at most {MAX_STORED_BYTES} bytes of stored values: split it",
            )


def parts(txn: Transaction) -> Iterator[Condition | Step]:
    """Yield all comparisons and operations of both branches, at any depth."""
    yield from txn.compare
    for each in (*txn.then, *txn.otherwise):
        if isinstance(each, Transaction):
            yield from parts(each)
        else:
            yield each


def is_compare_and_put(txn: Transaction) -> bool:
    """Return whether `txn` is valid and means: "if a key has this version or revision, put a key;
    else do nothing, or get a key". Most transactions have this form, so it has a fast path."""
    if len(txn.compare) != 1 or len(txn.then) != 1 or len(txn.otherwise) > 1:
        return False
    (condition,), (put,) = txn.compare, txn.then
    for get in txn.otherwise:
        if type(get) is not Select or get not in (Select(get.key), Select(get.key, b"", 1)):
            return False
    return (
        condition.subject in _NUMBER_OF_KEY
        and condition.sign == "="
        and type(condition.operand) is int
        and 0 <= condition.operand < 2**63
        and not (condition.end or condition.key.startswith(HIDDEN))
        and type(put) is Assign
        and 0 < len(put.key) <= MAX_KEY_BYTES
        and 0 <= put.lease < 2**63
        and not (put.previous or put.keep_value or put.keep_lease)
    )


def _steps(txn: Transaction, has_failed: Callable[[Transaction], object]) -> Iterator[Step]:
    for each in txn.otherwise if has_failed(txn) else txn.then:
        if isinstance(each, Transaction):
            yield from _steps(each, has_failed)
        else:
            yield each


def decide(cursor: sqlite3.Cursor, txn: Transaction, effort: Effort) -> tuple[Failed, list[Step]]:
    """Evaluate the comparisons. Return the first false one of each transaction that is reached,
    and the operations to execute. Raises CommandRefused."""
    failed: list[tuple[int, ...]] = []

    def compare(each: Transaction) -> tuple[int, ...]:
        false = ((n,) for n, one in enumerate(each.compare) if not _holds(cursor, one, effort))
        failed.append(next(false, ()))
        return failed[-1]

    steps = list(_steps(txn, compare))
    return tuple(failed), steps


def _holds(cursor: sqlite3.Cursor, condition: Condition, effort: Effort) -> bool:
    """Return whether the condition is true for all keys of its interval. Raises CommandRefused."""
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
    if count:
        return bool(for_all)
    # An empty interval is like a missing key, which has no value, and whose numbers are 0.
    return not is_value and SIGNS[condition.sign](0, condition.operand)


def run(
    cursor: sqlite3.Cursor,
    entry: Committed,
    txn: Transaction,
    changes: Changes,
    guard: Guard | None = None,
) -> Decided | Invalid:
    """Execute `txn` atomically. Raises CommandRefused: as in etcd, for puts before reads."""
    if is_compare_and_put(txn) and _put_if_equal(cursor, entry, txn, changes, guard):
        return Decided(entry.index, ((),), (1,))
    if (problem := problem_with(txn)) is not None:
        return Invalid(problem)
    effort = Effort()
    failed, steps = decide(cursor, txn, effort)
    writes: dict[int, Put | Remove] = {}
    for place, step in enumerate(steps):
        if isinstance(step, Assign):
            writes[place] = _put_of(cursor, step, effort, changes)
        elif isinstance(step, Remove):
            writes[place] = step
    for step in steps:
        if isinstance(step, Select):
            compaction.check(cursor, step.revision, entry.index - 1)
    counts = [0] * len(steps)
    done = 0
    most = max_changes(txn)
    # Only a transaction that changes several keys can be refused after its first change.
    is_many = len(writes) > 1 or any(isinstance(step, Remove) and step.end for step in steps)
    with undone_if_refused(cursor) if is_many else nullcontext():
        for place, write in writes.items():
            if guard is not None:
                guard(write)
            counts[place] = _write(cursor, entry, done, write, changes, most)
            done += counts[place]
    return Decided(entry.index, failed, tuple(counts))


def _put_if_equal(
    cursor: sqlite3.Cursor,
    entry: Committed,
    txn: Transaction,
    changes: Changes,
    guard: Guard | None,
) -> bool:
    """Execute the fast path. Return False, without any change, if the comparison fails."""
    (condition,), (assign,) = txn.compare, txn.then
    assert isinstance(assign, Assign)
    row = cursor.execute(_NUMBER_OF_KEY[condition.subject], (condition.key,)).fetchone()
    if condition.operand != (0 if row is None else row[0]):
        return False
    put = _put_of(cursor, assign, Effort(), changes)
    if guard is not None:
        guard(put)
    changes.put(cursor, entry, 0, put)
    return True


def _put_of(cursor: sqlite3.Cursor, assign: Assign, effort: Effort, changes: Changes) -> Put:
    value, lease = assign.value, assign.lease
    if assign.keep_value or assign.keep_lease:
        found = reading.get(cursor, assign.key, 0).items
        if not found:
            raise CommandRefused(Code.NO_SUCH_KEY, "a key that does not exist has nothing to keep")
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
    cursor: sqlite3.Cursor,
    entry: Committed,
    done: int,
    write: Put | Remove,
    changes: Changes,
    most: int,
) -> int:
    """Execute one write, and return how many keys it changed. Raises CommandRefused."""
    count = 1
    if isinstance(write, Put):
        changes.put(cursor, entry, done, write)
    else:
        count = changes.remove(cursor, entry, done, write, most - done + 1)
    if done + count > most:
        reason = f"a request changes at most {most} keys: delete smaller ranges"
        raise CommandRefused(Code.TOO_MANY_KEYS, reason)
    return count


def reads(txn: Transaction, decided: Decided) -> Recall | None:
    """Return the query for the values that `outcome` needs, or None if it needs none."""
    failed = iter(decided.failed)
    event = event_id(decided.revision, 0)
    found = []
    for each, count in zip(_steps(txn, lambda _: next(failed)), decided.counts, strict=True):
        if isinstance(each, Select):
            found.append((last_event_id(each.revision) if each.revision > 0 else event, each))
        elif each.previous and count:
            found.append((event, Select(each.key, each.end if isinstance(each, Remove) else b"")))
        event += count
    quick = len(found) <= MAX_QUICK and not any(each.end or each.revision > 0 for _, each in found)
    return Recall(quick, tuple(found)) if found else None


def outcome(txn: Transaction, decided: Decided, found: Iterable[Found]) -> Transacted:
    """Build the answer to an applied transaction. `found` are the answers to `reads`."""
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
            results.append(Found(read.items, read.count, read.more, revision, read.listing))
        elif each.previous and count:
            previous = next(found)
            results.append(Found(previous.items, count, False, revision, previous.listing))
        else:
            results.append(Found((), count, False, revision))
    return Transacted(revision, succeeded, tuple(results))

"""Transactions: `run` executes one in the key-value tables.

All comparisons are evaluated first, and select the operations. These are then executed in order.
If one of them is refused, all are rolled back.
"""

from __future__ import annotations

import math
import operator
import sqlite3
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any, assert_never

from raftd.errors import Code
from raftd.state_machine.kv import locks
from raftd.state_machine.kv.changes import Changes, CommandRefused
from raftd.state_machine.kv.commands import (
    MAX_CHANGES,
    MAX_OPERATIONS,
    Assign,
    BaseCommand,
    Compare,
    Condition,
    Decided,
    Delete,
    DeletePrefix,
    Get,
    Invalid,
    KeyWrite,
    Put,
    Range,
    Read,
    Sign,
    Transaction,
    Txn,
)
from raftd.state_machine.kv.reading import MAX_ANSWER_BYTES, measure
from raftd.state_machine.kv.schema import revision_of
from raftd.state_machine.state_machine import Committed

MAX_KEY_BYTES = 4096
KEY_PROBLEM = f"a key has 1 to {MAX_KEY_BYTES} bytes"
MAX_DEPTH = 8
"""The maximum nesting depth of transactions."""
TOO_DEEP = f"at most {MAX_DEPTH} transactions can be inside each other"
TOO_LONG = f"a transaction has at most {MAX_OPERATIONS} comparisons and operations"
MAX_LOCK_KEYS = 5 * MAX_CHANGES
"""The limit for the keys under the names of all locks that one transaction compares."""
Guard = Callable[[BaseCommand], None]
SIGNS: Mapping[Sign, Callable[[Any, Any], bool]] = {
    "=": operator.eq,
    "!=": operator.ne,
    "<": operator.lt,
    ">": operator.gt,
}
_FIND = "SELECT version, created, event, lease FROM items WHERE key = ?"


def branch(txn: Txn, failed: Callable[[Txn], tuple[int, ...]]) -> Iterator[KeyWrite | Read]:
    """Yield the operations to execute, in order. `failed` is called for the numbers of the false
    comparisons of `txn`, and then of each nested transaction that is reached."""
    for each in txn.otherwise if failed(txn) else txn.then:
        if isinstance(each, Txn):
            yield from branch(each, failed)
        else:
            yield each


def run(
    cursor: sqlite3.Cursor,
    entry: Committed,
    txn: Txn,
    changes: Changes,
    guard: Guard | None = None,
    max_lock_keys: float = math.inf,
) -> Decided | Invalid:
    """Execute `txn` atomically. `guard` is called before each operation. Raises CommandRefused."""
    if (problem := problem_with(txn)) is not None:
        return Invalid(problem)
    failed: list[tuple[int, ...]] = []
    holders = locks.Holders(cursor, max_lock_keys)

    def compare(each: Txn) -> tuple[int, ...]:
        false = (
            n for n, compare in enumerate(each.compare) if not _is_true(cursor, compare, holders)
        )
        failed.append(tuple(false))
        return failed[-1]

    operations = list(branch(txn, compare))
    if _changes_twice(operations):
        return Invalid("a transaction changes a key only once")
    if len(operations) == 1 and not isinstance(operations[0], DeletePrefix):
        counts = _do_all(cursor, entry, operations, changes, guard)
    else:
        counts = _all_or_nothing(cursor, entry, operations, changes, guard)
    return Decided(entry.index, tuple(failed), counts)


def _all_or_nothing(
    cursor: sqlite3.Cursor,
    entry: Committed,
    operations: list[KeyWrite | Read],
    changes: Changes,
    guard: Guard | None,
) -> tuple[int, ...]:
    with undone_if_refused(cursor):
        return _do_all(cursor, entry, operations, changes, guard)


@contextmanager
def undone_if_refused(cursor: sqlite3.Cursor) -> Iterator[None]:
    cursor.execute("SAVEPOINT txn")
    try:
        yield
    except CommandRefused:
        cursor.execute("ROLLBACK TO txn")
        raise
    finally:
        if cursor.connection.in_transaction:  # or SQLite has undone all, on a full disk
            cursor.execute("RELEASE txn")


def _do_all(
    cursor: sqlite3.Cursor,
    entry: Committed,
    operations: list[KeyWrite | Read],
    changes: Changes,
    guard: Guard | None,
) -> tuple[int, ...]:
    """Execute the operations, and return how many keys each one changed. Raises CommandRefused."""
    counts = []
    done = found = size = 0
    for each in operations:
        count = 0
        if guard is not None:
            guard(each)
        match each:
            case Put():
                changes.put(cursor, entry, done, each)
                count = 1
            case Delete():
                count = int(changes.delete(cursor, entry, done, each))
            case DeletePrefix():
                most = MAX_CHANGES - done
                limit = most + 1 if each.limit is None else max(0, min(each.limit, most))
                count = changes.delete_prefix(cursor, entry, done, each.prefix, limit)
                if count > most:
                    raise CommandRefused(
                        Code.TOO_MANY_KEYS,
                        f"a transaction changes at most {MAX_CHANGES} keys, and there are more with"
                        " this prefix: remove them in parts (limit)",
                    )
            case Get() | Range():
                items, more = measure(cursor, each)
                found, size = found + items, size + more
                if found > 1 and size > MAX_ANSWER_BYTES:
                    raise CommandRefused(
                        Code.READS_TOO_MUCH,
                        f"what this transaction reads has more than {MAX_ANSWER_BYTES} bytes:"
                        " read less at a time, or without a transaction",
                    )
            case _ as never:
                assert_never(never)
        counts.append(count)
        done += count
    return tuple(counts)


def problem_with(txn: Txn | Transaction) -> str | None:
    """Return why `txn` is invalid regardless of the store's contents, or None."""
    count, depth = 0, 0
    level = [txn]
    while level:
        depth += 1
        inner: list[Txn | Transaction] = []
        for each in level:
            count += len(each.compare) + len(each.then) + len(each.otherwise)
            for part in (*each.compare, *each.then, *each.otherwise):
                if isinstance(part, (Txn, Transaction)):
                    inner.append(part)
                elif (problem := _problem_of(part)) is not None:
                    return problem
        level = inner
    if depth > MAX_DEPTH:
        return TOO_DEEP
    if count > MAX_OPERATIONS:
        return TOO_LONG
    return None


def _problem_of(part: object) -> str | None:
    if isinstance(part, (Compare, Condition)) and (part.subject == "value") != isinstance(
        part.operand, bytes
    ):
        return "a value is compared with bytes, all else with a number"
    if isinstance(part, (Compare, Put, Delete, Assign)) and not 0 < len(part.key) <= MAX_KEY_BYTES:
        return KEY_PROBLEM
    return None


def _changes_twice(operations: list[KeyWrite | Read]) -> bool:
    """Return whether a key is changed twice. Two deletions of one key do not count."""
    puts = [each.key for each in operations if isinstance(each, Put)]
    if not puts or len(operations) == 1:
        return False
    deleted = {each.key for each in operations if isinstance(each, Delete)}
    prefixes = tuple(each.prefix for each in operations if isinstance(each, DeletePrefix))
    return len(set(puts)) < len(puts) or any(
        key in deleted or key.startswith(prefixes) for key in puts
    )


def _is_true(cursor: sqlite3.Cursor, compare: Compare, holders: locks.Holders) -> bool:
    found: object
    if compare.subject == "held":
        assert isinstance(compare.operand, int)  # as `problem_with` has checked
        found = holders.token(compare.key, compare.operand)
    else:
        row = cursor.execute(_FIND, (compare.key,)).fetchone()
        if row is None and compare.subject == "value":
            return False
        version, created, event, lease = row or (0, 0, 0, 0)
        match compare.subject:
            case "value":
                assert isinstance(compare.operand, bytes)
                found = _beginning(cursor, event, len(compare.operand) + 1)
            case "version":
                found = version
            case "created":
                found = created
            case "modified":
                found = revision_of(event)
            case "lease":
                found = lease
            case _ as never:
                assert_never(never)
    return SIGNS[compare.sign](found, compare.operand)


def _beginning(cursor: sqlite3.Cursor, event: int, size: int) -> bytes:
    """Return the first `size` bytes of a value, which suffice to compare it with a shorter one."""
    statement = "SELECT substr(value, 1, ?) FROM events WHERE id = ?"
    return cursor.execute(statement, (size, event)).fetchone()[0] or b""

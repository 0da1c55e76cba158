"""`Pace.apply`: applies entries in short steps, because the event loop or readers wait meanwhile.

The cost of a command depends on the state, so it is not known in advance. SQLite is interrupted at
the time limit, and the transaction is rolled back. The node then tries fewer entries at a time, and
leaves a single slow one to a thread. Results do not depend on any of this.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Sequence
from contextvars import ContextVar
from time import thread_time
from typing import TypeVar

from raftd.raft.log import Entry
from raftd.state_machine.replay import apply_entries
from raftd.state_machine.state_machine import StateMachine

T = TypeVar("T")

LIMIT = 0.04
"""Seconds of CPU time. Committing or rolling back the work takes less than that again."""
_STEPS = 500
"""SQLite's virtual machine steps between two checks of the time."""
_ALL = 1 << 16
_deadline: ContextVar[float | None] = ContextVar("deadline", default=None)


class _TooSlow(Exception):
    pass


class Pace:
    def __init__(self, machine: StateMachine) -> None:
        self._machine = machine
        self._limit = _ALL
        self.slow_index = 0
        """The index of an entry that takes too long even on its own."""

    def apply(self, entries: Sequence[Entry]) -> list[bytes]:
        """Apply entries like `apply_entries`, but apply none if they take too long."""
        if entries[0].index == self.slow_index:
            return []
        entries = entries[: self._limit]
        began = thread_time()
        token = _deadline.set(began + LIMIT)
        try:
            results = apply_entries(self._machine, entries)
        except _TooSlow:
            self._limit = 1
            if len(entries) == 1:
                self.slow_index = entries[0].index
            return []
        finally:
            _deadline.reset(token)
        if len(entries) == self._limit and thread_time() - began < LIMIT / 3:
            self._limit *= 2
        return results


def is_paced() -> bool:
    """Return whether the caller runs within `Pace.apply`."""
    return _deadline.get() is not None


def in_time(connection: sqlite3.Connection, work: Callable[..., T], *args: object) -> T:
    """Call `work`. Within `Pace.apply`, abort it with an exception at the time limit."""
    deadline = _deadline.get()
    if deadline is None:
        return work(*args)
    is_over = False

    def must_stop() -> bool:
        nonlocal is_over
        is_over = thread_time() > deadline
        return is_over

    connection.set_progress_handler(must_stop, _STEPS)
    try:
        return work(*args)
    except sqlite3.Error as error:
        if is_over:  # while SQLite compiles a statement, the error is not always SQLITE_INTERRUPT
            raise _TooSlow from error
        raise
    finally:
        connection.set_progress_handler(None, 0)

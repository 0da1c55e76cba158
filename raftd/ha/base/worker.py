"""`Worker`: a thread for calls that may never return, such as those to a hung file system.

The work must release the GIL while it waits, so it must not import a module or start a program.
The thread never delays the exit of the process.

This uses `_thread`, because `Log` and `Notifier` also run in the address process. Each failover
waits for its imports, so it must not load the modules threading and queue.
"""

from __future__ import annotations

import _thread
import errno
from collections.abc import Callable


class Worker:
    """Runs functions in order. Its thread starts on first use, with the caller's signal mask."""

    def __init__(self) -> None:
        self._backlog: list[Callable[[], object]] = []
        self._is_started = False
        # Each lock is a signal: one thread releases it, and the other waits to acquire it.
        self._has_work = _thread.allocate_lock()
        self._has_finished = _thread.allocate_lock()

    @property
    def backlog(self) -> int:
        """The number of functions that have not returned yet."""
        return len(self._backlog)

    def submit(self, work: Callable[[], object]) -> None:
        """Queue a function, which must not raise. Raises OSError if the thread cannot start."""
        if not self._is_started:
            try:
                _thread.start_new_thread(self._run, ())
            except RuntimeError:
                raise OSError(errno.EAGAIN, "cannot start a thread") from None
            self._is_started = True
        self._backlog.append(work)
        _signal(self._has_work)

    def join(self, seconds: float) -> bool:
        """Wait up to `seconds` for the backlog to empty, and return whether it has."""
        while self._backlog and self._has_finished.acquire(timeout=seconds):
            pass
        return not self._backlog

    def _run(self) -> None:
        while self._has_work.acquire():
            while self._backlog:
                # A function stays in the backlog until it has returned.
                self._backlog[0]()
                del self._backlog[0]
            _signal(self._has_finished)


def _signal(lock: _thread.LockType) -> None:
    if lock.locked():
        lock.release()

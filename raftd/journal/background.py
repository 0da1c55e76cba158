"""`WRITER` writes a running node's log lines without blocking its event loop."""

from __future__ import annotations

import queue
import threading
from collections.abc import Callable
from contextlib import suppress

MAX_WAITING = 10_000
EXIT_TIMEOUT = 2.0
"""The most seconds for which the process waits for the last writes when it exits."""


class Writer:
    """Makes writes in order, in a thread that starts with the first of them."""

    def __init__(self) -> None:
        self.has_sessions: Callable[[], bool] | None = None
        """Returns whether direct leases exist. None if this process does not run a node."""
        self._queue: queue.Queue[Callable[[], object]] = queue.Queue(MAX_WAITING)
        self._started = threading.Lock()

    @property
    def is_busy(self) -> bool:
        return self._queue.unfinished_tasks > 0

    def is_needed(self, *, is_file: bool) -> bool:
        """Return whether a write must go through `add`. A pipe, socket or terminal blocks whenever
        its reader stops. A file is written directly while there are no direct leases, so that it is
        complete after a crash."""
        if self.has_sessions is None:
            return False
        return not is_file or self.is_busy or self.has_sessions()

    def add(self, write: Callable[[], object]) -> bool:
        """Queue a write. Returns False, and drops it, if too many are waiting."""
        if self._started.acquire(blocking=False):
            threading.Thread(target=self._work, name="raftd-log", daemon=True).start()
        try:
            self._queue.put_nowait(write)
        except queue.Full:
            return False
        return True

    def finish(self) -> None:
        """Wait for the last writes after the node has stopped. Unless they are blocked, later
        writes are made directly again."""
        with self._queue.all_tasks_done:
            if self._queue.all_tasks_done.wait_for(lambda: not self.is_busy, EXIT_TIMEOUT):
                self.has_sessions = None

    def _work(self) -> None:
        while True:
            with suppress(Exception):  # there is nowhere to report it
                self._queue.get()()
            self._queue.task_done()


WRITER = Writer()

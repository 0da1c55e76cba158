"""`Background`: makes calls that may hang, on behalf of a thread that keeps a deadline.

The work only reads or writes, and returns a result. It changes no state of its caller, which may
have stopped waiting. A call that hangs has an unknown result, and no further calls pile up.

systemd's watchdog cannot protect the deadline instead, because a process that waits for a frozen
file system cannot be killed.
"""

from __future__ import annotations

import errno
import os
import signal
from collections.abc import Callable
from typing import Any, Generic, TypeVar

from raftd.ha.base.wait import Wait
from raftd.ha.base.worker import Worker

T = TypeVar("T")

IO_TIMEOUT_S = 3.0
"""A caller continues without its result after this time."""


class Task(Generic[T]):
    """One call. If it `wakes`, its end interrupts `Host.pause` like the exit of a child."""

    _value: T

    def __init__(self, work: Callable[[], T], *, wakes: bool) -> None:
        self._work = work
        self._wakes = wakes
        self.error: Exception | None = None
        self.is_done = False

    def run(self) -> None:
        try:
            self._value = self._work()
        except Exception as error:
            self.error = error
        self.is_done = True
        if self._wakes:
            os.kill(os.getpid(), signal.SIGCHLD)

    def fail(self, error: Exception) -> None:
        self.error = error
        self.is_done = True

    def result(self) -> T:
        """Return the work's result, or raise its exception. Raises TimeoutError until then."""
        if not self.is_done:
            raise _timeout()
        if self.error is not None:
            raise self.error
        return self._value


class Background:
    """Runs tasks in order in one thread."""

    def __init__(self, now: Callable[[], float], worker: Worker | None = None) -> None:
        self._now = now
        self.worker = worker or Worker()
        self._last: Task[Any] | None = None
        self._busy_since = 0.0

    @property
    def is_busy(self) -> bool:
        return self._last is not None and not self._last.is_done

    def hangs(self, seconds: float = IO_TIMEOUT_S) -> bool:
        """Return whether the thread has been busy for at least this long."""
        return self.is_busy and self._now() >= self._busy_since + seconds

    def start(self, work: Callable[[], T], *, wakes: bool = False) -> Task[T]:
        """Queue the work, even behind a task that hangs."""
        if not self.is_busy:
            self._busy_since = self._now()
        task = Task(work, wakes=wakes)
        self._last = task
        try:
            self.worker.submit(task.run)
        except OSError as error:
            task.fail(error)
        return task

    def call(self, work: Callable[[], T], wait: Wait, seconds: float = IO_TIMEOUT_S) -> T:
        """Return the work's result, and call `wait` meanwhile. Raises OSError if it is unknown."""
        if self.hangs(seconds):
            raise _timeout()
        task = self.start(work, wakes=True)
        while not (self.hangs(seconds) or task.is_done):
            wait()
        return task.result()

    def attempt(self, work: Callable[[], T], seconds: float) -> T:
        """Like `call`, but do nothing else meanwhile. The caller must be able to spare the time."""
        if self.is_busy:
            raise _timeout()
        task = self.start(work)
        self.worker.join(seconds)
        return task.result()


class PeriodicTask(Generic[T]):
    """A periodic task. `known` is its last result, which stays while the next one hangs."""

    def __init__(self, background: Background, interval_s: float, known: T) -> None:
        self._background = background
        self._interval_s = interval_s
        self.reset(known)

    def reset(self, known: T, due: float = 0.0) -> None:
        """Replace the known result, ignore any running task, and start the next one at `due`."""
        self.known = known
        self._due = due
        self._task: Task[T] | None = None

    def poll(self, now: float, work: Callable[[], T]) -> T:
        """Start the work if it is due, and return `known`. This never waits."""
        if self._task is None and now >= self._due and not self._background.is_busy:
            self._task = self._background.start(work)
            self._due = now + self._interval_s
        if self._task is not None and self._task.is_done:
            # After an OSError, the last result stays. Any other exception is raised.
            if not isinstance(self._task.error, OSError):
                self.known = self._task.result()
            self._task = None
        return self.known


def _timeout() -> OSError:
    return OSError(errno.ETIMEDOUT, "a file system does not respond")

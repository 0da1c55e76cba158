"""`WakeQueue` wakes many tasks a few at a time.

trio runs all tasks that are ready before it polls sockets and timers again. With ten thousand ready
tasks, a leader would send no heartbeat for a second.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

import trio

from raftd.scheduler.scheduler import Scheduler

BATCH_SIZE = 128


class WakeQueue:
    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler
        self._waiting: deque[Callable[[], object]] = deque()
        self._left = BATCH_SIZE

    def add(self, wake: Callable[[], object]) -> None:
        """Call `wake` now, or in one of the next turns."""
        if self._left:
            self._left -= 1
            wake()
            return
        if not self._waiting:
            self._scheduler.next(self._wake_batch)
        self._waiting.append(wake)

    def _wake_batch(self) -> None:
        for _ in range(min(BATCH_SIZE, len(self._waiting))):
            self._waiting.popleft()()
        if self._waiting:
            self._scheduler.next(self._wake_batch)
        else:
            self._left = BATCH_SIZE


class Signal:
    """Like trio.Event, but a `WakeQueue` may wake the waiting task some turns after `set`."""

    __slots__ = ("_event", "_is_set", "_wakeups")

    def __init__(self, wakeups: WakeQueue) -> None:
        self._wakeups = wakeups
        self._event = trio.Event()
        self._is_set = False

    def is_set(self) -> bool:
        return self._is_set

    def set(self) -> None:
        if not self._is_set:
            self._is_set = True
            self._wakeups.add(self._event.set)

    async def wait(self) -> None:
        await self._event.wait()

"""`Crowd` wakes many tasks a few at a time.

trio runs all tasks that are ready before it polls sockets and timers again. With ten thousand ready
tasks, a leader would send no heartbeat for a second.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

import trio

from raftd.scheduler.scheduler import Scheduler

AT_ONCE = 128


class Crowd:
    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler
        self._waiting: deque[Callable[[], object]] = deque()
        self._left = AT_ONCE

    def add(self, wake: Callable[[], object]) -> None:
        """Call `wake` now, or in one of the next turns."""
        if self._left:
            self._left -= 1
            wake()
            return
        if not self._waiting:
            self._scheduler.next(self._proceed)
        self._waiting.append(wake)

    def _proceed(self) -> None:
        for _ in range(min(AT_ONCE, len(self._waiting))):
            self._waiting.popleft()()
        if self._waiting:
            self._scheduler.next(self._proceed)
        else:
            self._left = AT_ONCE


class Signal:
    """Like trio.Event, but a `Crowd` may wake the waiting task some turns after `set`."""

    __slots__ = ("_crowd", "_event", "_is_set")

    def __init__(self, crowd: Crowd) -> None:
        self._crowd = crowd
        self._event = trio.Event()
        self._is_set = False

    def is_set(self) -> bool:
        return self._is_set

    def set(self) -> None:
        if not self._is_set:
            self._is_set = True
            self._crowd.add(self._event.set)

    async def wait(self) -> None:
        await self._event.wait()

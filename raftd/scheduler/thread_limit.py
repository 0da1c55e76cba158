"""`ThreadLimit` bounds the threads that one kind of client call can start.

On a slow disk, each waiting call would otherwise get its own thread. When the disk responds, the
event loop would compete with all of them for the interpreter lock.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

import trio

from raftd.scheduler.scheduler import Scheduler

T = TypeVar("T")


class ThreadLimit:
    def __init__(self, scheduler: Scheduler, threads: int) -> None:
        self._scheduler = scheduler
        self._free = trio.Semaphore(threads)

    async def in_thread(self, function: Callable[..., T], *args: object) -> T:
        """Like `Scheduler.in_thread`, but a call can be cancelled while it waits for a thread."""
        if self._free.value:
            self._free.acquire_nowait()
        else:
            await self._free.acquire()
        try:
            return await self._scheduler.in_thread(function, *args)
        finally:
            self._free.release()

"""A scheduler for tests under virtual time: what is given to threads is done in the event loop."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, TypeVar

import trio

from raftd.scheduler.future import Future, Work
from raftd.scheduler.scheduler import Scheduler

T = TypeVar("T")
Run = Callable[..., Awaitable[Any]]


class Killed(Exception):
    """The process ended before the work was done."""


class VirtualScheduler(Scheduler):
    """`run(function, *args)` decides how long the work takes, does it, and returns its result."""

    def __init__(self, run: Run | None = None) -> None:
        super().__init__()
        self.run = run or in_place

    def in_thread(self, function: Callable[..., T], *args: object) -> Future[T]:
        promise: Future[T] = Work()

        async def work() -> None:
            try:
                promise.set(await self.run(function, *args))
            except Exception as error:
                promise.fail(error)
            finally:
                promise.fail(Killed())  # unless it has ended: whoever waits must not wait for ever

        self.in_task(work)
        return promise


async def in_place(function: Callable[..., T], *args: object) -> T:
    await trio.lowlevel.checkpoint()
    return function(*args)

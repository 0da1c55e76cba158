"""`Scheduler`: runs all of a node's callbacks, timers, threads and tasks.

    async with Scheduler().open() as scheduler: ...

A node has one event loop, trio's, and in it one `Scheduler`. A turn is what happens between two
waits. The loop wakes up because sockets have something to read, threads have left results, or a
timer is due. All of that is handled, and then the calls that were passed to `soon` are made. So
events that arrive together are handled together: a hundred commands become one batch in the log,
one message to each follower and one write to the disk.

Why not a trio task for each of these? A node makes some 60 function calls for one command. A task,
an event and a timeout would add half as much again. Tasks are right for whatever waits for several
things in a row, or happens a few times a second: use `in_task`, and trio's own tools inside it.

    scheduler.soon(f)              at the end of this turn; once, however often it is asked for
    scheduler.next(f)              in the next turn; the only method that other threads may call
    scheduler.at(time, f)          at that time; returns a Timer, which can be cancelled
    scheduler.until(time)          the same for a task: returns a Future to await
    scheduler.between(a, b, f)     in any turn from time a on, and at time b at the latest
    scheduler.within(seconds)      the same for a task that checks something periodically
    scheduler.in_thread(f, *args)  f blocks: a thread runs it; returns a Future of its result
    scheduler.in_task(f, *args)    f is async: a trio task runs it; returns a Future of its result
    scheduler.readable(socket, f)  whenever the socket has something to read, until `forget(socket)`
    scheduler.fail(error)          stop the node with this error

A call must not block, and cannot await. If it raises an exception, the node stops: `open` raises
it. Expected failures go into a `Future`. After `open` exits, nothing is called and no thread runs.
"""

from __future__ import annotations

import heapq
import math
import os
import queue
import select
import socket
import threading
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import asynccontextmanager, suppress
from functools import partial
from typing import Any, Self, TypeVar

import trio

from raftd.scheduler.alarm import Alarm
from raftd.scheduler.future import Future, Work

T = TypeVar("T")
Call = Callable[[], object]
Args = tuple[object, ...]
Jobs = queue.SimpleQueue[Call | None]
CANCELLED_TIMERS = 1000
"""Cancelled timers are purged when the heap exceeds this size and has doubled since the last
purge."""
SLACK = 0.11
"""Seconds by which `within` may be early. This exceeds the default interval between heartbeats."""


class Timer:
    __slots__ = ("expire",)

    def __init__(self, call: Call) -> None:
        self.expire = call

    def cancel(self) -> None:
        self.expire = bool  # does nothing


class Done:
    """Runs a function in a thread, and keeps its outcome. Calling it resolves the future."""

    __slots__ = ("error", "future", "value")

    def __init__(self, future: Future[T], function: Callable[..., T], args: Args) -> None:
        self.future: Future[Any] = future
        self.value: Any = None
        self.error: Exception | None = None
        try:
            self.value = function(*args)
        except Exception as error:
            self.error = error

    def __call__(self) -> None:
        if self.error is not None:
            self.future.fail(self.error)
        else:
            self.future.set(self.value)


class Scheduler:
    """The scheduler of one node. The module's docstring lists its methods."""

    def __init__(self) -> None:
        self._is_over = False
        """Whether the scheduler has stopped taking turns, because it has failed or is closed."""
        self._is_closed = False
        self._in_turn = False
        self._turn_began = 0.0
        self._soon: dict[Call, None] = {}
        self._next: deque[Call] = deque()
        self._timers: list[tuple[float, int, Timer]] = []
        self._timer_count = 0
        self._max_timers = CANCELLED_TIMERS
        self._flexible: list[tuple[float, int, Timer]] = []
        """The timers of `between`, by their earliest time. They are also in `_timers`."""
        self._earlier_timer = Alarm(self._next_time)
        self._is_woken = False
        self._wake = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        self._wake_lock = threading.Lock()
        self._readers: dict[int, Call] = {}
        self._epoll = select.epoll()
        self._threads: list[tuple[threading.Thread, Jobs]] = []
        self._idle: list[Jobs] = []
        self._tasks: trio.Nursery | None = None
        self._results_scope = trio.CancelScope(shield=True)

    @asynccontextmanager
    async def open(self) -> AsyncIterator[Self]:
        """Run the scheduler. On exit, cancel its tasks, and wait for its threads to finish."""
        try:
            async with trio.open_nursery() as loops:
                for each in (self._take_results, self._read_sockets, self._keep_time):
                    loops.start_soon(each)
                try:
                    async with trio.open_nursery() as self._tasks:
                        yield self
                        self._tasks.cancel_scope.cancel()
                finally:
                    self._results_scope.cancel()
                    loops.cancel_scope.cancel()
        finally:
            self._close()

    @property
    def now(self) -> float:
        """trio's time. During a turn it is the start of that turn, which is cheaper to read."""
        return self._turn_began if self._in_turn else trio.current_time()

    def soon(self, call: Call) -> None:
        if not self._in_turn and not self._soon:
            self._wake_up()
        self._soon[call] = None

    def next(self, call: Call) -> None:
        self._next.append(call)
        self._wake_up()

    def at(self, time: float, call: Call) -> Timer:
        timer = Timer(call)
        self._timer_count += 1
        if len(self._timers) > self._max_timers:
            self._drop_cancelled()
        heapq.heappush(self._timers, (time, self._timer_count, timer))
        if self._timers[0][2] is timer:
            self._earlier_timer.set()
        return timer

    def between(self, earliest: float, latest: float, call: Call) -> Timer:
        """Make the call in the first turn from `earliest` on, and wake up for it only at `latest`.
        On an idle node, waking up costs more than most periodic checks do."""

        def once() -> None:
            timer.cancel()
            call()

        timer = self.at(latest, once)
        heapq.heappush(self._flexible, (earliest, self._timer_count, timer))
        return timer

    def within(self, seconds: float) -> Future[None]:
        """Return a future that is done after `seconds`, or slightly sooner in another turn."""
        reached: Future[None] = Future()
        latest = trio.current_time() + seconds
        self.between(latest - min(SLACK, seconds / 2), latest, partial(reached.set, None))
        return reached

    def readable(self, sock: socket.socket, call: Call) -> None:
        self._readers[sock.fileno()] = call
        self._epoll.register(sock, select.EPOLLIN)

    def forget(self, sock: socket.socket) -> None:
        del self._readers[sock.fileno()]
        self._epoll.unregister(sock)

    def in_task(
        self,
        function: Callable[..., Awaitable[T]],
        *args: object,
        failures: tuple[type[Exception], ...] = (),
    ) -> Future[T]:
        """Run `function` in a task, and return a future of its result. Exceptions in `failures`
        fail the future; any other exception stops the node."""
        future: Future[T] = Future()

        async def task() -> None:
            try:
                result = await function(*args)
            except failures as error:
                future.fail(error)
            else:
                future.set(result)

        if self._tasks is not None:
            with suppress(RuntimeError):  # all tasks have just ended, and no other can begin
                self._tasks.start_soon(task)
        return future

    def until(self, time: float) -> Future[None]:
        """Return a future that is done at that time, in the same turn as other timers."""
        reached: Future[None] = Future()
        self.at(time, partial(reached.set, None))
        return reached

    def in_thread(self, function: Callable[..., T], *args: object) -> Future[T]:
        """Run `function` in a thread, and return a future of its result.

        The function always runs to completion, and a task that awaits it waits for that even if it
        is cancelled. This guarantees that a disk write is never abandoned.
        """
        future: Future[T] = Work()
        jobs = self._idle.pop() if self._idle else self._new_thread()

        def job() -> None:
            done = Done(future, function, args)
            self._next.append(partial(self._idle.append, jobs))
            self.next(done)

        jobs.put(job)
        return future

    def fail(self, error: BaseException) -> None:
        self.in_task(_raise, error)

    # ---- the event loop's part

    async def _take_results(self) -> None:
        """Run the calls passed to `next`. This continues until all tasks have exited, because they
        wait for their threads even when they are cancelled."""
        with self._results_scope:
            while True:
                await trio.lowlevel.wait_readable(self._wake)
                with suppress(BlockingIOError):
                    os.eventfd_read(self._wake)
                self._call_next()

    def _call_next(self) -> None:
        self._is_woken = False
        # What comes meanwhile belongs to the next turn.
        calls = [self._next.popleft() for _ in range(len(self._next))]
        if self._is_over:
            release_tasks(calls)
        else:
            self._take_turn(calls)

    async def _read_sockets(self) -> None:
        """Run the callbacks of readable sockets. This is a separate task: when it shared one wait
        with `_take_results`, reads came in smaller batches and cost more."""
        while not self._is_over:
            await trio.lowlevel.wait_readable(self._epoll)
            ready = self._epoll.poll(0)
            self._take_turn(self._readers.get(descriptor, bool) for descriptor, _ in ready)

    async def _keep_time(self) -> None:
        """Run all timers when they are due."""
        while not self._is_over:
            await self._earlier_timer.wait()
            self._call_timers()

    def _next_time(self) -> float:
        """Return when the next timer is due."""
        while self._timers and self._timers[0][2].expire is bool:
            heapq.heappop(self._timers)  # cancelled: most are
        return self._timers[0][0] if self._timers else math.inf

    def _call_timers(self) -> None:
        """Call the timers that are due."""
        now = trio.current_time()
        due: list[Timer] = []
        while self._timers and self._timers[0][0] <= now:
            due.append(heapq.heappop(self._timers)[2])
        self._take_turn(timer.expire for timer in due)  # one of them may cancel another

    def _call_flexible(self) -> None:
        while self._flexible and self._flexible[0][0] <= self._turn_began:
            heapq.heappop(self._flexible)[2].expire()
        self._earlier_timer.set()

    def _take_turn(self, calls: Iterable[Callable[[], object]]) -> None:
        self._in_turn = True
        self._turn_began = trio.current_time()
        calls = iter(calls)
        try:
            for call in calls:
                call()
            if self._flexible and self._flexible[0][0] <= self._turn_began:
                self._call_flexible()
            while self._soon:
                last, self._soon = self._soon, {}
                for call in last:
                    call()
        except BaseException as error:
            self._is_over = True
            self.fail(error)
            release_tasks(calls)
        self._in_turn = False

    def _wake_up(self) -> None:
        if not self._is_woken:
            with self._wake_lock:
                if not self._is_closed:
                    self._is_woken = True
                    os.eventfd_write(self._wake, 1)

    def _drop_cancelled(self) -> None:
        self._timers = [each for each in self._timers if each[2].expire is not bool]
        heapq.heapify(self._timers)
        self._max_timers = max(CANCELLED_TIMERS, 2 * len(self._timers))

    def _new_thread(self) -> Jobs:
        jobs: Jobs = queue.SimpleQueue()
        thread = threading.Thread(target=_work, args=(jobs,), name="raftd-work", daemon=True)
        thread.start()
        self._threads.append((thread, jobs))
        return jobs

    def _close(self) -> None:
        self._tasks = None
        for thread, jobs in self._threads:
            jobs.put(None)
            thread.join()
        with self._wake_lock:
            self._is_over = self._is_closed = True
            self._epoll.close()
            os.close(self._wake)


def release_tasks(calls: Iterable[Call]) -> None:
    """Deliver the results of threads to waiting tasks during shutdown, and skip all other calls."""
    for call in calls:
        if isinstance(call, Done):
            call.future.discard_callback()
            call()


def _work(jobs: Jobs) -> None:
    while (job := jobs.get()) is not None:
        job()


async def _raise(error: BaseException) -> None:
    raise error

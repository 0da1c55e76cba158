"""The scheduler of a simulated node: the real one, without threads.

What a node gives to a thread takes some virtual time. It is done at the beginning of that time or
at its end, as the dice say. So a crash in between finds it done or not done, and what else happens
meanwhile sees the one or the other. Each such call is done in one step.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from contextvars import copy_context
from functools import partial
from itertools import chain
from typing import TYPE_CHECKING, Any, TypeVar

from raftd.scheduler.future import Future, Work
from raftd.scheduler.scheduler import Args, Call, Done, Scheduler, release_tasks
from tests.raftd.storage.simulation import Crashed

if TYPE_CHECKING:
    from tests.simulation.simulator.process import Process

T = TypeVar("T")


class Killed(Exception):
    """The process ended before the work was done."""


class _Job:
    """One call in a thread. `done` is its outcome, once it is done."""

    __slots__ = ("args", "done", "function", "future")

    def __init__(self, future: Future[Any], function: Callable[..., Any], args: Args) -> None:
        self.future = future
        self.function = function
        self.args = args
        self.done: Done | None = None

    def do(self) -> None:
        if self.done is None:
            self.done = Done(self.future, self.function, self.args)


class SimulatedScheduler(Scheduler):
    """Virtual time calls its turns: as tasks, they would cost twice as much.

    While its process is stopped (SIGSTOP), no turn is taken; what is due waits."""

    def __init__(self, process: Process) -> None:
        super().__init__()
        self._process = process
        self._time = process.world.time
        self._clock = process.host.clock
        self._context = copy_context()
        self._alarm = math.inf
        """The virtual time at which the next timer may be due."""
        self._earlier_timer = self  # type: ignore[assignment]  # it only needs `set`
        self._jobs: dict[_Job, None] = {}
        self._held: list[Iterable[Call]] = []

    async def _take_results(self) -> None:
        """No task does this, nor the others."""

    _read_sockets = _keep_time = _take_results

    def _wake_up(self) -> None:
        if not self._is_woken and not self._is_closed:
            self._is_woken = True
            self._time.at_random(self._time.now, self._woken)

    def _woken(self) -> None:
        if not self._is_closed:
            self._context.run(self._call_next)

    def set(self) -> None:
        """The next timer is another one, or due at another time."""
        if self._is_over:
            return
        time = self._clock.virtual(self._next_time())
        if time < self._alarm:
            self._alarm = time
            self._time.at_random(time, partial(self._ring, time))

    def _ring(self, time: float) -> None:
        if time != self._alarm:
            return  # an earlier one has taken its place
        self._alarm = math.inf
        if self._clock.virtual(self._next_time()) <= time and not self._is_over:
            self._context.run(self._call_timers)
        self.set()

    def in_thread(self, function: Callable[..., T], *args: object) -> Future[T]:
        process = self._process
        if process.is_dead:
            raise Crashed("dead already")
        future: Future[T] = Work()
        job = _Job(future, function, args)
        self._jobs[job] = None
        if not self._stalls(job) and process.host.random.random() < 0.5:
            self._do(job)
        slow = process.host.slow_saves if function == process.disk.save else 0.0
        process.world.after(process.host.disk_time() + slow, self._finish, job)
        return future

    def _stalls(self, job: _Job) -> bool:
        stalls = self._process.host.stalls
        return stalls is not None and stalls(job.function)

    def _do(self, job: _Job) -> None:
        self._process.is_in_thread = True
        try:
            job.do()
        except Crashed as crash:
            self._process.world.hosts.crashed(self._process, crash)
            raise
        finally:
            self._process.is_in_thread = False

    def _finish(self, job: _Job) -> None:
        """Its time is over."""
        process = self._process
        if process.is_dead or job not in self._jobs:
            return
        if process.is_stopped or self._stalls(job):
            process.world.after(0.1, self._finish, job)
            return
        try:
            self._do(job)
        except Crashed:
            return
        assert job.done is not None
        self.next(partial(self._jobs.pop, job, None))
        self.next(job.done)

    def _take_turn(self, calls: Iterable[Call]) -> None:
        process = self._process
        process.world.turns += 1
        if process.is_stopped:
            self._held.append(calls)
        else:
            super()._take_turn(calls)

    def resume(self) -> None:
        """The process goes on: all that has come meanwhile is there at once."""
        held, self._held = self._held, []
        self.next(partial(_make_all, chain.from_iterable(held)))

    def die(self) -> None:
        """Nothing is done any more. Tasks that wait for a thread must not wait for ever."""
        self._is_over = True
        release_tasks(chain.from_iterable(self._held))
        jobs, self._jobs = self._jobs, {}
        for job in jobs:
            job.future.discard_callback()
            job.future.fail(Killed())

    def _close(self) -> None:
        """As the real one, it waits until the threads have finished what they do."""
        for job in list(self._jobs):
            self._do(job)
        self._jobs.clear()
        super()._close()


def _make_all(calls: Iterable[Call]) -> None:
    for call in calls:
        call()

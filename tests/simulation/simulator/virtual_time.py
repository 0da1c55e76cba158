"""A run of trio that is the same every time: virtual time, and one order of tasks for each seed.

Each node has a clock of its own, which may run fast or slow. What a node does in trio's tasks reads
that clock, because `trio.current_time` and `trio.move_on_at` are replaced during a run, also where
`trio.sleep` uses them. Only `trio.move_on_after` takes virtual seconds in every node.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Sized
from contextvars import ContextVar
from heapq import heappop, heappush
from random import Random
from typing import TypeVar

import trio
from trio.abc import Clock as TrioClock
from trio.abc import Instrument

from tests.simulation.simulator.patches import Patches

T = TypeVar("T")
Call = Callable[[], object]


class Endless(Exception):
    """A task waits for ever, even though it was cancelled."""


class VirtualTime(TrioClock, Instrument):
    """Time jumps to the next call or deadline when no task can go on.

    A call costs much less than a task. At the same time, the calls given to `at` come first, in
    their order. Those given to `at_random` come after them, between the steps of tasks."""

    def __init__(self, seed: int, end: float) -> None:
        """The run is broken off at `end`, because a task waits for ever."""
        self.now = 0.0
        self._end = end
        self._random = Random(f"calls {seed}").random
        self._calls: list[tuple[float, float, int, Call]] = []
        self._count = 0
        self._tasks: Sized = ()
        """Those that can go on."""

    def at(self, time: float, call: Call) -> None:
        """No call may raise anything."""
        self._add(time, -1.0, call)

    def at_random(self, time: float, call: Call) -> None:
        self._add(time, self._random(), call)

    def _add(self, time: float, order: float, call: Call) -> None:
        self._count += 1
        heappush(self._calls, (time, order, self._count, call))

    def end(self) -> None:
        """No call is made any more."""
        self._calls.clear()

    def start_clock(self) -> None:
        """It never runs by itself."""
        self._tasks = trio._core._run.GLOBAL_RUN_CONTEXT.runner.runq

    def current_time(self) -> float:
        return self.now

    def deadline_to_sleep_time(self, deadline: float) -> float:
        """Trio asks before it waits, that is, when no task can go on."""
        calls, tasks = self._calls, self._tasks
        while calls and calls[0][0] <= min(deadline, self._end):
            time, _, _, call = heappop(calls)
            self.now = max(self.now, time)
            call()
            if tasks:
                return 0.0
        if deadline == math.inf:
            return deadline  # trio wakes itself up at its end
        if deadline > self._end:
            raise Endless(f"a task still waits after {self._end:.0f} virtual seconds")
        self.now = max(self.now, deadline)
        return 0.0

    def after_io_wait(self, timeout: float) -> None:
        """Trio tells this before each step of its tasks."""
        del timeout
        if self._calls and self._calls[0][0] <= self.now and self._random() < 0.5:
            heappop(self._calls)[3]()


class Clock:
    """A node's monotonic clock: it runs `rate` times as fast as virtual time."""

    __slots__ = ("_base", "_since", "rate")

    def __init__(self, base: float) -> None:
        self.rate = 1.0
        self._base = base
        self._since = 0.0

    def local(self, now: float) -> float:
        return self._base + (now - self._since) * self.rate

    def virtual(self, local: float) -> float:
        """The virtual time at which this clock shows at least `local`."""
        return self._since + (local - self._base) / self.rate + 1e-9

    def set_rate(self, now: float, rate: float) -> None:
        self._base = self.local(now)
        self._since = now
        self.rate = rate


own_clock: ContextVar[Clock | None] = ContextVar("own_clock", default=None)
"""Of the node that a task belongs to; `None` for the simulation itself."""


def run(seed: int, end: float, function: Callable[[VirtualTime], Awaitable[T]]) -> T:
    """What `function` returns. Its argument tells virtual time, whoever asks. Raises Endless if it
    has not returned at `end`."""
    time = VirtualTime(seed, end)
    move_on_at = trio.move_on_at

    def current_time() -> float:
        clock = own_clock.get()
        return time.now if clock is None else clock.local(time.now)

    def move_on_at_own_time(deadline: float) -> trio.CancelScope:
        clock = own_clock.get()
        return move_on_at(deadline if clock is None else clock.virtual(deadline))

    async def main() -> T:
        try:
            return await function(time)
        finally:
            time.end()

    with Patches() as patches:
        core = trio._core._run
        patches.set(core, "_r", Random(f"tasks {seed}"))
        patches.set(core, "_ALLOW_DETERMINISTIC_SCHEDULING", True)
        patches.set(trio, "current_time", current_time)
        for module in (trio, trio._timeouts):
            patches.set(module, "move_on_at", move_on_at_own_time)
        try:
            return trio.run(main, clock=time, instruments=[time])
        except trio.TrioInternalError as error:
            if isinstance(error.__cause__, Endless):
                raise error.__cause__ from None
            raise

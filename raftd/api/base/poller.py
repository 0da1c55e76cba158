"""Decides when each connection is read: `Poller.watch`.

Calls that arrive on several sockets at the same time are started together, so that their writes
become one batch in the log. If there are too many for one turn of the event loop, or they take too
long, the rest waits for the next turn. raftd.scheduler.turns decides the order.
"""

from __future__ import annotations

import socket
import types
from collections.abc import Coroutine, Generator
from functools import partial
from typing import Any, Protocol, TypeVar, cast

import trio

from raftd.scheduler.scheduler import Scheduler
from raftd.scheduler.time_slice import SECONDS, TimeSlice
from raftd.scheduler.turns import Owner, Turns

T = TypeVar("T")
_CALLS_PER_TURN = 128
_CHECK_SECONDS = 1.0


class Waiting(Protocol):
    owner: Owner

    def take_turn(self) -> int:
        """Start some calls. Returns how many."""
        ...


class Source(Waiting, Protocol):
    """A connection. Its methods must be quick and must not raise."""

    def pause(self) -> None:
        """Do not watch the socket until `take_turn`."""
        ...

    def check(self, now: float) -> bool:
        """Check whether the client is still there. Returns whether to check again later."""
        ...


class _TaskTurn:
    """Holds a place in the queue for a task whose next step costs as much as `calls` calls."""

    def __init__(self, owner: Owner, calls: int) -> None:
        self.owner = owner
        self._calls = calls
        self.may_begin = trio.Event()

    def take_turn(self) -> int:
        self.may_begin.set()
        return self._calls


class Poller:
    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler
        self.soon = scheduler.soon
        self._waiting: Turns[Waiting] = Turns()
        self._is_dispatching = False
        self._left = _CALLS_PER_TURN
        """Calls that may still start in this turn of the event loop."""
        self.time = TimeSlice()
        """The time for those calls. A source stops starting calls when it is over."""
        self._task_seconds = 0.0
        """The time that `paced` tasks have used since turns were last given."""
        self._has_delayed = self._is_closed = False
        self.pipelined = 0
        """The weight of the calls in flight, except for the first of each connection."""
        self._checked: set[Source] = set()

    def watch(self, sock: socket.socket, source: Source) -> None:
        """Give `source` a turn whenever the socket has something to read, or was closed."""
        self._scheduler.readable(sock, partial(self._has_input, source))

    def unwatch(self, sock: socket.socket) -> None:
        self._scheduler.forget(sock)

    def _has_input(self, source: Source) -> None:
        """Start the source's calls immediately, or queue the source if this turn is used up."""
        if not self._is_dispatching:
            self._begin_turn()
        elif self._left <= 0 or self.time.is_over():
            if not self.wait_turn(source):
                source.pause()  # or the socket would be reported again in every turn
            return
        self._left -= source.take_turn() or 1

    def _begin_turn(self) -> None:
        # Schedule this first, so that the work that calls defer runs once, after all turns.
        self._is_dispatching = True
        self.time = TimeSlice()
        self._scheduler.soon(self._run_turns)

    def wait_turn(self, source: Waiting) -> bool:
        """Give `source` a turn soon. Returns False if it is already waiting for one."""
        is_new = self._waiting.add(source)
        if not self._is_dispatching:
            self._begin_turn()
        return is_new

    async def turn(self, owner: Owner, calls: int = _CALLS_PER_TURN) -> None:
        """Wait for a turn. Tasks do this before work that may keep the event loop busy, by default
        for a whole turn."""
        step = _TaskTurn(owner, calls)
        self.wait_turn(step)
        await step.may_begin.wait()

    @types.coroutine
    def paced(self, owner: Owner, work: Coroutine[Any, Any, T]) -> Generator[Any, Any, T]:
        """Await a client's `work`, but delay each further step while tasks have used up their time.

        One event, such as a commit or a timeout, can wake thousands of tasks, and trio would run
        them all before it handles any other event. To `work`, the delay looks like a late wake-up.
        """
        outcome = None
        while True:
            began = trio.current_time()
            try:
                request = work.send(outcome)
            except StopIteration as end:
                return cast("T", end.value)
            finally:
                self._task_seconds += trio.current_time() - began
                outcome = None  # it may refer to an exception, and so to this frame
            outcome = yield request
            calls = 1
            while self._task_seconds > SECONDS and calls < _CALLS_PER_TURN and not self._is_closed:
                calls *= 4  # in the end, it pays for a whole turn
                yield from self._delay(_TaskTurn(owner, calls)).__await__()

    async def _delay(self, step: _TaskTurn) -> None:
        if not self._has_delayed:
            self._has_delayed = True
            self._scheduler.in_task(self._end_delays_on_exit)
        self.wait_turn(step)
        with trio.CancelScope(shield=True):
            await step.may_begin.wait()

    async def _end_delays_on_exit(self) -> None:
        """A scheduler that has failed gives no more turns, but all tasks must exit."""
        try:
            await trio.sleep_forever()
        finally:
            self._is_closed = True
            while self._waiting:
                step = self._waiting.next()
                if isinstance(step, _TaskTurn):
                    step.take_turn()

    def check_regularly(self, source: Source) -> None:
        """Call `source.check` every second until it returns False."""
        if not self._checked:
            self._check_later()
        self._checked.add(source)

    def _run_turns(self) -> None:
        self._task_seconds = 0.0
        while self._waiting and self._left > 0 and not self.time.is_over():
            self._left -= self._waiting.next().take_turn() or 1
        self._is_dispatching = bool(self._waiting)
        if self._waiting:
            self._scheduler.next(self._run_more_turns)
        else:
            self._left = _CALLS_PER_TURN

    def _run_more_turns(self) -> None:
        self._left = _CALLS_PER_TURN
        self.time = TimeSlice()
        self._run_turns()

    def _check_later(self) -> None:
        self._scheduler.at(trio.current_time() + _CHECK_SECONDS, self._check)

    def _check(self) -> None:
        """Check for disconnected clients. Sources that wait for a turn are skipped and check during
        that turn, so thousands of disconnects do not block the event loop."""
        now = trio.current_time()
        waiting = self._waiting
        self._checked = {each for each in self._checked if each in waiting or each.check(now)}
        if self._checked:
            self._check_later()

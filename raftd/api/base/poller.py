"""Decides when each connection is read: `Poller.watch`.

Calls that arrive on several sockets at the same time are started together, so that their writes
become one batch in the log. If there are too many for one turn of the event loop, the rest waits
for the next turn. raftd.scheduler.turns decides the order.
"""

from __future__ import annotations

import socket
from functools import partial
from typing import Protocol

import trio

from raftd.scheduler.scheduler import Scheduler
from raftd.scheduler.turns import Owner, Turns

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
        self._gives_turns = False
        self._left = _CALLS_PER_TURN
        """Calls that may still start in this turn of the event loop."""
        self._checked: set[Source] = set()

    def watch(self, sock: socket.socket, source: Source) -> None:
        """Give `source` a turn whenever the socket has something to read, or was closed."""
        self._scheduler.readable(sock, partial(self._has_input, source))

    def unwatch(self, sock: socket.socket) -> None:
        self._scheduler.forget(sock)

    def _has_input(self, source: Source) -> None:
        """Start the source's calls immediately, or queue the source if this turn is used up."""
        if self._left <= 0:
            if not self.wait_turn(source):
                source.pause()  # or the socket would be reported again in every turn
            return
        if not self._gives_turns:
            # Schedule this first, so that the work that calls defer runs once, after all turns.
            self._gives_turns = True
            self._scheduler.soon(self._give_turns)
        self._left -= source.take_turn() or 1

    def wait_turn(self, source: Waiting) -> bool:
        """Give `source` a turn soon. Returns False if it is already waiting for one."""
        is_new = self._waiting.add(source)
        if not self._gives_turns:
            self._gives_turns = True
            self._scheduler.soon(self._give_turns)
        return is_new

    async def turn(self, owner: Owner, calls: int = _CALLS_PER_TURN) -> None:
        """Wait for a turn. Tasks do this before work that may keep the event loop busy, by default
        for a whole turn."""
        step = _TaskTurn(owner, calls)
        self.wait_turn(step)
        await step.may_begin.wait()

    def check_regularly(self, source: Source) -> None:
        """Call `source.check` every second until it returns False."""
        if not self._checked:
            self._check_later()
        self._checked.add(source)

    def _give_turns(self) -> None:
        while self._waiting and self._left > 0:
            self._left -= self._waiting.next().take_turn() or 1
        self._gives_turns = bool(self._waiting)
        if self._waiting:
            self._scheduler.next(self._give_more_turns)
        else:
            self._left = _CALLS_PER_TURN

    def _give_more_turns(self) -> None:
        self._left = _CALLS_PER_TURN
        self._give_turns()

    def _check_later(self) -> None:
        self._scheduler.at(trio.current_time() + _CHECK_SECONDS, self._check)

    def _check(self) -> None:
        """Check for disconnected clients. Sources that wait for a turn are skipped and check during
        that turn, so thousands of disconnects do not block the event loop."""
        now, waiting = trio.current_time(), self._waiting
        self._checked = {each for each in self._checked if each in waiting or each.check(now)}
        if self._checked:
            self._check_later()

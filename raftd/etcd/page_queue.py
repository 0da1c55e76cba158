"""`PageQueue` decides which streamed response produces the next page.

If all responses advanced equally, they would time out together on an overloaded node. The response
that started first therefore goes first. It asks for each page only when its client has room, so
others advance while that client does not read. Clients take turns to start a response.
"""

from __future__ import annotations

import math
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager

import trio

from raftd.scheduler.turns import Owner

PAGES_PER_TURN = 1024
"""After this many pages, a response queues like a new one, so that a huge one cannot block it."""


class Ticket:
    """One response's place in the queue."""

    def __init__(self, owner: Owner, arrived: float) -> None:
        self.owner = owner
        self.arrived = arrived
        self.pages = 0
        self.may_read = trio.Event()


class PageQueue:
    def __init__(self) -> None:
        self._current: Ticket | None = None
        self._started: dict[Ticket, None] = {}
        """An ordered set, oldest first."""
        self._waiting: dict[Owner, dict[Ticket, None]] = {}
        """The responses that ask for a page. The first client is the next to start one."""
        self._patience = math.inf
        """The age in seconds of the last response whose client gave up."""

    @contextmanager
    def response(self, owner: Owner, arrived: float) -> Iterator[Ticket]:
        ticket = Ticket(owner, arrived)
        try:
            yield ticket
        except trio.Cancelled:
            self._patience = trio.current_time() - arrived
            raise
        finally:
            self._started.pop(ticket, None)

    @asynccontextmanager
    async def page(self, ticket: Ticket) -> AsyncIterator[None]:
        """Wait until the response may produce one page. Do not wait for its client inside."""
        ticket.may_read = trio.Event()
        self._waiting.setdefault(ticket.owner, {})[ticket] = None
        if self._current is None:
            self._advance()
        try:
            await ticket.may_read.wait()
            yield
        finally:
            del self._waiting[ticket.owner][ticket]
            if not self._waiting[ticket.owner]:
                del self._waiting[ticket.owner]
            if self._current is ticket:
                self._advance()

    def _advance(self) -> None:
        self._current = None
        if self._waiting:
            ready = (each for each in self._started if each in self._waiting.get(each.owner, ()))
            ticket = self._current = next(ready, None) or self._start()
            ticket.pages += 1
            if ticket.pages % PAGES_PER_TURN == 0:
                del self._started[ticket]
            ticket.may_read.set()

    def _start(self) -> Ticket:
        """Start the next response whose client is not about to give up, or else the newest one.

        In a long queue, every response would otherwise start just before its timeout. Not all
        clients send their timeouts, so the last client that gave up serves as the estimate."""
        now = trio.current_time()
        waiting: list[Ticket] = []
        for tickets in self._waiting.values():
            waiting += tickets
        # A client whose response is about as old as the estimate is likely to give up soon. A
        # client that has already waited clearly longer must have a longer timeout.
        low = 0.5 * self._patience
        high = 1.25 * self._patience
        for ticket in waiting:
            is_about_to_give_up = low < now - ticket.arrived < high
            if not is_about_to_give_up:
                break
        else:
            ticket = max(waiting, key=lambda candidate: candidate.arrived)
        # Clients take turns, so this one moves to the end.
        self._waiting[ticket.owner] = self._waiting.pop(ticket.owner)
        self._started[ticket] = None
        return ticket

"""`AsyncWatch`: follows changes. `Position` chooses each call, and `Pool` sends it."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Self

from raftd.client.connection import Connection
from raftd.client.deadline import Deadline
from raftd.client.errors import CallError, Disconnected, TimedOut
from raftd.client.pool import Pool
from raftd.client.position import Position
from raftd.client.retries import MAX_DELAY_S, OUTAGE_ERRORS, outage_delay
from raftd.client.values import Change


class AsyncWatch:
    """The asynchronous version of `Watch`, which documents the methods."""

    def __init__(self, pool: Pool, position: Position, timeout: float | None) -> None:
        self._pool = pool
        self._position = position
        self._timeout = timeout
        self._connection: Connection | None = None
        """Carries the position's current call, which stays pending if the caller times out."""
        self._reply_due = pool.deadline(None)
        self._delay_s = 0.0
        self._is_reading = self._is_closed = self._is_reported = False
        self.on_outage: Callable[[Exception], None] = lambda _: None  # called once for each outage

    async def __anext__(self) -> Change:
        deadline = self._pool.deadline(self._timeout, "change")
        while not self._is_closed:
            page = self._position.next_call()
            if (change := await self._step(deadline)) is not None:
                return change
            if page != self._position.next_call():  # a long resync is not a lack of changes
                deadline = self._pool.deadline(self._timeout, "change")
        raise StopAsyncIteration

    async def _step(self, deadline: Deadline) -> Change | None:
        """Wait briefly for one reply, or back off during an outage."""
        seconds = deadline.limit(MAX_DELAY_S)
        self._is_reading = True  # before `_is_closed` is read: another thread may be in `aclose`
        try:
            return None if self._is_closed else await self._read(seconds)
        except BaseException as error:
            await self._disconnect()  # a reply may be lost, but the next call delivers it again
            if not (isinstance(error, OUTAGE_ERRORS) and self._pool.has_connected):
                raise
            if not (self._is_reported or isinstance(error, Disconnected)):
                self._is_reported = True
                self.on_outage(error)
            self._delay_s = outage_delay(self._delay_s, deadline)
            await self._pool.sleep(self._delay_s)
            return None
        finally:
            self._is_reading = False
            if self._is_closed:
                await self._disconnect()

    async def _read(self, seconds: float) -> Change | None:
        """Send the position's call unless it is pending, and process its next reply, if any."""
        pool = self._pool
        position = self._position
        page = position.newest() or position.next_call()  # None if the watch follows its stream
        stream = position.stream()
        change = None
        if self._connection is None:
            self._reply_due = pool.deadline(pool.timeout)
            call = replace(page, parameters=page.within(pool.timeout)) if page else stream
            self._connection = await pool.begin(call, self._reply_due)
        try:
            reply = (await self._connection.receive(pool.deadline(seconds))).parameters
            if page is None:
                change = position.follow(stream.answer(reply))
            else:
                await self._disconnect()
                take = position.begin if position.newest() else position.read
                change = take(page.answer(reply))
        except TimedOut:
            if page is not None:  # only a stream may be silent indefinitely
                self._reply_due.left()  # raises TimedOut if the reply is overdue
                return None
        except CallError as error:
            await self._disconnect()
            position.refused(error)
        self._delay_s = 0.0
        self._is_reported = False
        return change

    def __aiter__(self) -> Self:
        return self

    async def aclose(self) -> None:
        self._is_closed = True
        if not self._is_reading:  # a socket must not be closed while another thread reads it
            await self._disconnect()

    async def _disconnect(self) -> None:
        connection, self._connection = self._connection, None
        if connection is not None:
            await connection.aclose()

    async def __aenter__(self) -> Self:
        seconds = None if self._timeout is None else max(self._timeout, self._pool.timeout)
        deadline = self._pool.deadline(seconds)
        try:
            while not self._is_closed and self._position.newest() is not None:
                await self._step(deadline)
        finally:
            await self._disconnect()
        return self

    async def __aexit__(self, *_: object) -> None:
        await (self.aclose() if self._is_reading else self._disconnect())

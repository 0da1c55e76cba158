"""`AsyncWatch`: follows changes. `Position` chooses each call, and `Pool` sends it."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Any, Self

from raftd.client import origin
from raftd.client.calls import Call
from raftd.client.connection import Connection
from raftd.client.deadline import Deadline
from raftd.client.errors import CallError, Disconnected, TimedOut
from raftd.client.origin import Origin
from raftd.client.pool import Pool
from raftd.client.position import Position
from raftd.client.retries import MAX_DELAY_S, OUTAGE_ERRORS, outage_delay
from raftd.client.values import Change
from raftd.errors import CallFailed


class AsyncWatch:
    """The asynchronous version of `Watch`, which documents the methods."""

    def __init__(self, pool: Pool, position: Position, timeout: float | None) -> None:
        self._pool = pool
        self._position = position
        self._timeout = timeout
        self._connection: Connection | None = None
        """Carries the position's current call, which stays pending if the caller times out."""
        self._question: Call[Any] | None = None
        """The pending call that identifies or checks the node. The position's call follows it."""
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
        """Connect unless a call is pending, and process the next reply, if any."""
        pool = self._pool
        position = self._position
        if self._connection is None:
            self._reply_due = pool.deadline(pool.timeout)
            self._question = origin.VERSION
            self._connection = await pool.begin(self._question, self._reply_due)
        if self._question is not None:
            await self._examine(self._connection, self._question, seconds)
            return None
        page = position.newest() or position.next_call()  # None if the watch follows its stream
        stream = position.stream()
        change = None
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

    async def _examine(self, connection: Connection, question: Call[Any], seconds: float) -> None:
        """Wait briefly for the reply to `question`, and then send the next call."""
        pool = self._pool
        try:
            result = await _result_of(question, connection, pool.deadline(seconds))
        except TimedOut:
            self._reply_due.left()  # raises TimedOut if the reply is overdue
            return
        if isinstance(result, OUTAGE_ERRORS):
            raise result
        self._question = self._next_question(question, result)
        call = self._question or self._call_of_position()
        self._reply_due = pool.deadline(pool.timeout)
        await connection.send(call.method, call.parameters, self._reply_due, more=True)

    def _next_question(self, answered: Call[Any], result: object) -> Call[Any] | None:
        """Pass the result to the position, and return the next question, if there is one."""
        if answered is not origin.VERSION:
            self._position.checked(result)
        elif isinstance(result, CallFailed):
            raise result
        else:
            assert isinstance(result, Origin)
            self._position.connected(result)
        check = self._position.next_check()
        return None if check is None else self._with_timeout(check)

    def _call_of_position(self) -> Call[Any]:
        page = self._position.newest() or self._position.next_call()
        return self._position.stream() if page is None else self._with_timeout(page)

    def _with_timeout(self, call: Call[Any]) -> Call[Any]:
        return replace(call, parameters=call.within(self._pool.timeout))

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


async def _result_of(call: Call[Any], connection: Connection, deadline: Deadline) -> object:
    """Return the result of the pending call, or the exception for the node's refusal."""
    try:
        return call.answer((await connection.receive(deadline)).parameters)
    except CallError as error:
        try:
            return call.refused(error)
        except CallFailed as failure:
            return failure

"""`AsyncWatch`: follows changes. `Position` chooses each call, and `Pool` sends it."""

from __future__ import annotations

from typing import Self

from raftd.client.connection import Connection
from raftd.client.deadline import Deadline
from raftd.client.errors import CallError, Disconnected, TimedOut
from raftd.client.pool import Pool
from raftd.client.position import Position
from raftd.client.retries import RETRY_DELAY_S
from raftd.client.values import Change


class AsyncWatch:
    """An endless iterator over changes, which delivers each revision once and in order.

    After a lost connection, the watch resumes after the last change that it delivered. If the
    history that it needs has been trimmed in the meantime, the next Change is a resync. The watch
    uses its own connection, which is closed when the `async with` block exits.
    """

    def __init__(self, pool: Pool, position: Position, timeout: float | None) -> None:
        self._pool = pool
        self._position = position
        self._timeout = timeout
        self._connection: Connection | None = None

    async def __anext__(self) -> Change:
        await self._begin()
        deadline = self._pool.deadline(self._timeout, "change")
        change = None
        while change is None:
            if (call := self._position.next_call()) is not None:
                change = self._position.read(await self._pool.do(call))
            else:
                change = await self._follow(deadline)
        return change

    async def _begin(self) -> None:
        if (call := self._position.newest()) is not None:
            self._position.begin(await self._pool.do(call))

    async def _follow(self, deadline: Deadline) -> Change | None:
        """Read the stream's next reply. Return its change, or None if it has no new events."""
        call = self._position.stream()
        if self._connection is None:
            self._connection = await self._pool.stream(call)
        try:
            reply = await self._connection.receive(deadline)
            return self._position.follow(call.answer(reply.parameters))
        except TimedOut:
            raise  # the connection is still usable
        except Disconnected:
            await self.aclose()
            await self._pool.sleep(RETRY_DELAY_S)
        except CallError as error:
            await self.aclose()
            self._position.refused(error)
        except BaseException:
            await self.aclose()  # a reply may be lost, but the next stream delivers it again
            raise
        return None

    def __aiter__(self) -> Self:
        return self

    async def aclose(self) -> None:
        connection, self._connection = self._connection, None
        if connection is not None:
            await connection.aclose()

    async def __aenter__(self) -> Self:
        await self._begin()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

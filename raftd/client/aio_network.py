"""`AnyioNetwork`: non-blocking socket I/O for `AsyncClient`, on asyncio or trio.

It starts no background tasks. A canceled call closes its connection.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import anyio
from anyio.abc import SocketAttribute, UNIXSocketStream

from raftd.client.blocking import received_now
from raftd.client.connection import RECEIVE_BYTES, Connection, why_not_connected
from raftd.client.deadline import Deadline

MAX_CALLS = 64
"""Concurrent calls per client. Further calls wait, so that a program with thousands of tasks does
not use up the daemon's connections."""


class AnyioNetwork:
    def __init__(self) -> None:
        self._slots = anyio.Semaphore(MAX_CALLS)

    async def connect(self, path: str, deadline: Deadline) -> Connection:
        """Connect to the socket at `path`. Raises NoDaemon, NotAdmitted, TimedOut."""
        stream = None
        with anyio.move_on_after(deadline.left()):
            try:
                stream = await anyio.connect_unix(path)
            except (OSError, ValueError) as error:
                raise why_not_connected(path, error) from None
        if stream is None:
            raise deadline.passed()
        return Connection(path, _Stream(stream))

    async def sleep(self, seconds: float) -> None:
        await anyio.sleep(seconds)

    def shield(self) -> anyio.CancelScope:
        return anyio.CancelScope(shield=True)

    @asynccontextmanager
    async def room(self, deadline: Deadline) -> AsyncIterator[None]:
        """Wait until there are fewer than MAX_CALLS other calls. Raises TimedOut."""
        acquired = False
        with anyio.move_on_after(deadline.left()):
            await self._slots.acquire()
            acquired = True
        if not acquired:
            raise deadline.passed()
        try:
            yield
        finally:
            self._slots.release()


class _Stream:
    def __init__(self, stream: UNIXSocketStream) -> None:
        self._stream = stream
        self.files: list[int] = []
        self._is_receiving = False

    async def send(self, data: bytes, deadline: Deadline) -> bool:
        with anyio.move_on_after(deadline.left()):
            try:
                await self._stream.send(data)
            except anyio.BrokenResourceError:
                return False
            return True
        raise deadline.passed()

    async def receive(self, deadline: Deadline) -> bytes:
        self._is_receiving = True
        try:
            with anyio.move_on_after(deadline.left()):
                return await self._stream.receive(RECEIVE_BYTES)
        except (anyio.EndOfStream, anyio.BrokenResourceError, anyio.ClosedResourceError):
            return b""
        finally:
            self._is_receiving = False
        raise deadline.passed()

    def receive_now(self) -> bytes | None:
        if self._is_receiving:
            return None  # that task gets what arrives
        return received_now(self._stream.extra(SocketAttribute.raw_socket))  # noqa: S610

    async def aclose(self) -> None:
        await anyio.aclose_forcefully(self._stream)

"""`Pool`: makes calls, and repeats them if that is safe.

Each call has a connection to itself while it lasts, so none waits for another, and threads or tasks
can share a pool.
"""

from __future__ import annotations

import os
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from typing import Protocol, TypeVar

from raftd.client import discovery
from raftd.client.calls import Call
from raftd.client.connection import Connection, Meanwhile
from raftd.client.deadline import Deadline
from raftd.client.errors import CallError, NoAnswer
from raftd.client.repeating import pause_after

T = TypeVar("T")


class Network(Protocol):
    """How a program connects and waits: BlockingNetwork or AnyioNetwork."""

    async def connect(self, path: str, deadline: Deadline) -> Connection: ...

    async def sleep(self, seconds: float) -> None: ...

    def shield(self) -> AbstractContextManager[object]:
        """A context in which calls are made although the program's task is cancelled."""
        ...

    def room(self, deadline: Deadline) -> AbstractAsyncContextManager[None]:
        """The context of one call. It may have to wait before it begins."""
        ...


class Pool:
    """`timeout` (seconds) is for calls without one of their own."""

    def __init__(
        self,
        network: Network,
        socket: str | os.PathLike[str] | None,
        node: str | None,
        timeout: float,
    ) -> None:
        self.sleep = network.sleep
        self.shield = network.shield
        self._network = network
        self._path = None if socket is None else os.fspath(socket)
        self._node = node
        self.timeout = timeout
        self._has_connected = False
        self._idle: list[Connection] = []
        self._process = os.getpid()

    async def do(
        self, call: Call[T], timeout: float | None = None, meanwhile: Meanwhile | None = None
    ) -> T:
        """Return the answer to a call. Raises CallFailed."""
        deadline = self.deadline(self.timeout if timeout is None else timeout)
        async with self._network.room(deadline):
            while True:
                parameters = call.within(deadline.left())
                try:
                    connection = await self._connect(deadline)
                    answer = await connection.call(call.method, parameters, deadline, meanwhile)
                    self._idle.append(connection)
                    return call.answer(answer)
                except CallError as error:
                    self._idle.append(connection)
                    return call.refused(error)
                except NoAnswer as error:
                    await self._pause(error, deadline, changes=call.changes)
                    if meanwhile is not None:
                        meanwhile()

    async def stream(self, call: Call[T], deadline: Deadline | None = None) -> Connection:
        """Make a call that has many replies. Returns the connection that they come from, which
        belongs to the caller."""
        deadline = deadline or self.deadline(self.timeout)
        while True:
            try:
                return await self.begin(call, deadline)
            except NoAnswer as error:
                await self._pause(error, deadline, changes=False)

    async def begin(self, call: Call[T], deadline: Deadline) -> Connection:
        """The same with only one attempt."""
        connection = await self._connect(deadline)
        await connection.send(call.method, call.parameters, deadline, more=True)
        return connection

    def deadline(self, timeout: float | None, missing: str = "answer") -> Deadline:
        return Deadline(self._path or "raftd", timeout, missing)

    async def aclose(self) -> None:
        """Close the connections that are not in use."""
        while self._idle:
            await self._idle.pop().aclose()

    async def _pause(self, error: NoAnswer, deadline: Deadline, *, changes: bool) -> None:
        has_connected = self._has_connected
        await self.sleep(pause_after(error, deadline, changes=changes, has_connected=has_connected))
        if deadline.is_within(0):
            raise error  # it says more than TimedOut

    async def _connect(self, deadline: Deadline) -> Connection:
        """Take a connection that nobody uses, or open one. Raises CallFailed."""
        if self._process != os.getpid():  # a child must not use the connections of its parent
            self._process = os.getpid()
            await self.aclose()
        while self._idle:
            connection = self._idle.pop()
            if connection.is_idle():
                return connection
            await connection.aclose()
        self._path = self._path or discovery.find(self._node)
        connection = await self._network.connect(self._path, deadline)
        self._has_connected = True
        return connection

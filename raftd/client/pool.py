"""`Pool`: a connection pool that sends calls and retries them when that is safe.

Each call has exclusive use of a connection while it runs, so calls do not wait for each other, and
threads or tasks can share a pool.
"""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from functools import partial
from typing import Any, Protocol, TypeVar

from raftd.client import discovery
from raftd.client.calls import Call
from raftd.client.connection import Connection, Meanwhile
from raftd.client.deadline import Deadline
from raftd.client.errors import CallError, NoAnswer
from raftd.client.retries import retry_delay

T = TypeVar("T")


class Network(Protocol):
    """How a program connects and waits: BlockingNetwork or AnyioNetwork."""

    async def connect(self, path: str, deadline: Deadline) -> Connection: ...

    async def sleep(self, seconds: float) -> None: ...

    def shield(self) -> AbstractContextManager[object]:
        """Return a context that protects the calls inside it from task cancellation."""
        ...

    def room(self, deadline: Deadline) -> AbstractAsyncContextManager[None]:
        """Return the context for one call. Entering it can wait, to limit concurrent calls."""
        ...


class Pool:
    """Connections to one daemon. `timeout` (seconds) is the default for its calls."""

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
        self.locate: Callable[[], str] = partial(discovery.find, node)
        """Returns the socket if none was given. It is called until it succeeds once."""
        self.timeout = timeout
        self.has_connected = False
        self._idle: list[Connection] = []
        self._process = os.getpid()

    async def do(
        self, call: Call[T], timeout: float | None = None, meanwhile: Meanwhile | None = None
    ) -> T:
        """Send a call, retry it if that is safe, and return its result. Raises CallFailed."""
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
                    await self._wait_to_retry(error, deadline, changes=call.changes)
                    if meanwhile is not None:
                        meanwhile()

    async def stream(self, call: Call[T], deadline: Deadline | None = None) -> Connection:
        """Start a streaming call, with retries. Return its connection, which the caller owns."""
        deadline = deadline or self.deadline(self.timeout)
        while True:
            try:
                return await self.begin(call, deadline)
            except NoAnswer as error:
                await self._wait_to_retry(error, deadline, changes=False)

    async def begin(self, call: Call[Any], deadline: Deadline) -> Connection:
        """Start a streaming call like `stream`, but without retries."""
        connection = await self._connect(deadline)
        await connection.send(call.method, call.parameters, deadline, more=True)
        return connection

    def deadline(self, timeout: float | None, missing: str = "response") -> Deadline:
        return Deadline(self._path or "raftd", timeout, missing)

    async def aclose(self) -> None:
        """Close the connections that are not in use."""
        while self._idle:
            await self._idle.pop().aclose()

    async def _wait_to_retry(self, error: NoAnswer, deadline: Deadline, *, changes: bool) -> None:
        has_connected = self.has_connected
        await self.sleep(retry_delay(error, deadline, changes=changes, has_connected=has_connected))
        if deadline.is_within(0):
            raise error  # more informative than TimedOut

    async def _connect(self, deadline: Deadline) -> Connection:
        """Reuse an idle connection, or open a new one. Raises CallFailed."""
        if self._process != os.getpid():  # a child must not use the connections of its parent
            self._process = os.getpid()
            await self.aclose()
        while self._idle:
            connection = self._idle.pop()
            if connection.is_idle():
                return connection
            await connection.aclose()
        self._path = self._path or self.locate()
        connection = await self._network.connect(self._path, deadline)
        self.has_connected = True
        return connection

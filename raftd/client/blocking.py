"""Blocking I/O for `Client` and raftctl: `run`, `BlockingNetwork` and `BlockingConnection`.

The client library is written once, with `async`, and waits only in the methods of a stream or a
network. The implementations in this module block, so a coroutine that uses them never suspends, and
`run` can return its result without an event loop.
"""

from __future__ import annotations

import os
import socket
import struct
import time
from collections.abc import Coroutine, Iterator, Mapping
from contextlib import AbstractAsyncContextManager, AbstractContextManager, nullcontext
from typing import Any, Self, TypeVar, cast

from raftd.client.connection import RECEIVE_BYTES, Connection, why_not_connected
from raftd.client.deadline import Deadline
from raftd.client.errors import CallError

T = TypeVar("T")

_MAX_FILES = 2
_MAX_BLOCK_S = 1.0
"""Seconds. If Ctrl-C arrives just before a blocking call, Python notices it only afterward."""


def run(coroutine: Coroutine[Any, Any, T]) -> T:
    """Return the result of a coroutine that waits only for the classes of this module."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        return cast("T", end.value)
    raise AssertionError("a coroutine waits for an event loop")


class BlockingNetwork:
    async def connect(self, path: str, deadline: Deadline) -> Connection:
        """Connect to the socket at `path`. Raises NoDaemon, NotAdmitted, TimedOut."""
        return Connection(path, _Stream(self._open(path, deadline)))

    def _open(self, path: str, deadline: Deadline) -> socket.socket:
        return _connect(path, deadline)

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251 - there is no event loop

    def shield(self) -> AbstractContextManager[object]:
        return nullcontext()

    def room(self, _: Deadline) -> AbstractAsyncContextManager[None]:
        return nullcontext()


class BlockingConnection:
    """A blocking connection to the daemon, for one call at a time.

    `timeout` (seconds) applies separately to connecting and to each call. The methods raise the
    same exceptions as those of `Connection`.
    """

    def __init__(self, path: str | os.PathLike[str], timeout: float = 5.0) -> None:
        self._path = os.fspath(path)
        self._timeout = timeout
        self._connection = run(BlockingNetwork().connect(self._path, self._deadline()))

    def call(self, method: str, parameters: Mapping[str, Any] | None = None) -> dict[str, Any]:
        """Call a method and return the parameters of its reply."""
        return run(self._connection.call(method, parameters, self._deadline()))

    def stream(
        self,
        method: str,
        parameters: Mapping[str, Any] | None = None,
        *,
        reply_timeout: float | None = None,
    ) -> Iterator[dict[str, Any]]:
        """Call a method with "more", and yield the parameters of each reply.

        `reply_timeout` limits the wait for each reply; None waits indefinitely. Abandoning the
        iterator before the last reply closes the connection.
        """
        is_complete = False
        try:
            run(self._connection.send(method, parameters, self._deadline(), more=True))
            while not is_complete:
                reply = run(self._connection.receive(Deadline(self._path, reply_timeout)))
                is_complete = reply.is_last
                yield reply.parameters
        except CallError:
            is_complete = True
            raise
        finally:
            if not is_complete:
                self.close()

    def _deadline(self) -> Deadline:
        return Deadline(self._path, self._timeout)

    def close(self) -> None:
        run(self._connection.aclose())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class _Stream:
    def __init__(self, connected: socket.socket) -> None:
        self._socket = connected
        self.files: list[int] = []

    async def send(self, data: bytes, deadline: Deadline) -> bool:
        unsent = memoryview(data)
        while unsent:
            self._socket.settimeout(deadline.left())
            try:
                unsent = unsent[self._socket.send(unsent) :]
            except TimeoutError:
                raise deadline.passed() from None
            except OSError:
                return False
        return True

    async def receive(self, deadline: Deadline) -> bytes:
        data = None
        while data is None:
            self._socket.settimeout(min(deadline.left() or _MAX_BLOCK_S, _MAX_BLOCK_S))
            try:
                data, files, _, _ = socket.recv_fds(self._socket, RECEIVE_BYTES, _MAX_FILES)
            except TimeoutError:
                continue
            except OSError:
                return b""
        for file in files:
            os.set_inheritable(file, False)
        self.files += files
        return data

    def receive_now(self) -> bytes | None:
        self._socket.settimeout(0)
        return received_now(self._socket)

    async def aclose(self) -> None:
        self._socket.close()


def received_now(connected: socket.socket) -> bytes | None:
    """Return the pending data of a non-blocking socket. See `Stream.receive_now`."""
    try:
        return connected.recv(RECEIVE_BYTES)
    except BlockingIOError:
        return None
    except OSError:
        return b""


def _connect(path: str, deadline: Deadline) -> socket.socket:
    connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        # When the daemon's listen backlog is full, the kernel admits clients that block in
        # connect(2), in order. With Python's own timeout, connect would fail instead of blocking.
        _set_send_timeout(connection, deadline.left())
        connection.connect(path)
        _set_send_timeout(connection, None)
    except BaseException as error:
        connection.close()
        if isinstance(error, BlockingIOError):
            raise deadline.passed() from None
        if isinstance(error, OSError | ValueError):
            raise why_not_connected(path, error) from None
        raise
    return connection


def _set_send_timeout(connection: socket.socket, seconds: float | None) -> None:
    """Set the kernel's timeout for connecting and sending: SO_SNDTIMEO in socket(7)."""
    microseconds = 0 if seconds is None else max(1, int(seconds * 1e6))
    timeval = struct.pack("@ll", *divmod(microseconds, 10**6))
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_SNDTIMEO, timeval)

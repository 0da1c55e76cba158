"""`Connection`: sends calls and receives replies on one connection to the daemon's socket.

Only the underlying `Stream` knows whether waiting blocks the thread (raftd.client.blocking) or lets
other tasks run (raftd.client.aio_network).
"""

from __future__ import annotations

import errno
import os
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, Protocol

from raftd.client import protocol
from raftd.client.deadline import Deadline
from raftd.client.errors import CallError, Disconnected, NoAnswer, NoDaemon, NotAdmitted, TimedOut
from raftd.client.protocol import Reply

MAX_PATH_BYTES = 107
"""unix(7): sun_path has 108 bytes, and a final NUL."""
RECEIVE_BYTES = 1 << 16

Meanwhile = Callable[[], float]
"""Callback that does a blocking program's urgent work during a slow call. It returns the seconds
until it must be called again."""
_SLOW_S = 0.02
"""Seconds that a call waits before it first calls `Meanwhile`."""


class Stream(Protocol):
    """A byte stream to and from the daemon. Its methods raise TimedOut.

    `files` holds the file descriptors that the daemon has sent. Only the blocking implementation
    can receive them.
    """

    files: list[int]

    async def send(self, data: bytes, deadline: Deadline) -> bool:
        """Send all of `data`. Return False if the daemon has closed the connection."""
        ...

    async def receive(self, deadline: Deadline) -> bytes:
        """Wait for data and return it, or b"" at the end of the stream."""
        ...

    def receive_now(self) -> bytes | None:
        """Return pending data, b"" at the end of the stream, or None if reading would block."""
        ...

    async def aclose(self) -> None: ...


class Connection:
    """A Varlink connection that carries one call at a time.

    After any exception but CallError the connection is closed, because its state is unknown.
    """

    def __init__(self, path: str, stream: Stream) -> None:
        self._path = path
        self._stream = stream
        self._protocol = protocol.Protocol()
        self._sent = False
        self._is_closed = False

    async def call(
        self,
        method: str,
        parameters: Mapping[str, Any] | None,
        deadline: Deadline,
        meanwhile: Meanwhile | None = None,
    ) -> dict[str, Any]:
        """Call a method and return the parameters of its reply.

        Raises CallError, Disconnected, TimedOut, ProtocolViolation.
        """
        await self.send(method, parameters, deadline)
        try:
            seconds = _SLOW_S
            while meanwhile is not None and not deadline.is_within(seconds):
                with suppress(TimedOut):
                    return (await self.receive(Deadline(self._path, seconds))).parameters
                seconds = meanwhile()
            return (await self.receive(deadline)).parameters
        except CallError:
            raise
        except BaseException:
            await self.aclose()
            raise

    async def send(
        self,
        method: str,
        parameters: Mapping[str, Any] | None,
        deadline: Deadline,
        *,
        more: bool = False,
    ) -> None:
        """Send a call without waiting for a reply. Use `receive` to read the replies."""
        self._sent = False
        if self._is_closed:
            raise Disconnected(self._path, "this connection has been closed")
        _, data = self._protocol.call(method, parameters, more=more)
        try:
            # The daemon may have sent an error before it hung up. `receive` reads that error.
            self._sent = await self._stream.send(data, deadline)
        except BaseException:
            await self.aclose()
            raise

    async def receive(self, deadline: Deadline) -> Reply:
        """Return the next reply. After TimedOut, the caller can wait for the same reply again.

        Raises CallError, Disconnected, TimedOut, ProtocolViolation.
        """
        try:
            while (reply := self._protocol.next_reply()) is None:
                self._feed(await self._stream.receive(deadline))
        except NoAnswer as error:
            error.sent = self._sent
            raise
        return _raise_for_error(reply)

    def receive_now(self) -> Reply | None:
        """Return the next reply if it has arrived, or else None. Raises like `receive`."""
        while (reply := self._protocol.next_reply()) is None:
            data = self._stream.receive_now()
            if data is None:
                return None
            self._feed(data)
        return _raise_for_error(reply)

    def _feed(self, data: bytes) -> None:
        if not data:
            raise Disconnected(self._path, "it closed the connection before responding")
        self._protocol.receive(data)

    def take_files(self) -> list[int]:
        """Return the file descriptors that came with the replies. The caller now owns them."""
        files, self._stream.files = self._stream.files, []
        return files

    def is_idle(self) -> bool:
        """Return whether the connection can be reused: the daemon has not closed it."""
        return self._stream.receive_now() is None

    async def aclose(self) -> None:
        self._is_closed = True
        await self._stream.aclose()


def _raise_for_error(reply: Reply) -> Reply:
    if reply.error:
        raise CallError(reply.error, reply.parameters)
    return reply


def why_not_connected(path: str, error: OSError | ValueError) -> NoAnswer:
    match getattr(error, "errno", None):
        case errno.EACCES | errno.EPERM:
            return NotAdmitted(path)
        case errno.ENOENT | errno.ENOTDIR:
            return NoDaemon(path, "the socket does not exist")
        case errno.ECONNREFUSED:
            return NoDaemon(path, "connection refused; is the daemon running?")
        case _ if len(os.fsencode(path)) > MAX_PATH_BYTES:
            return NoDaemon(path, f"the socket path is longer than {MAX_PATH_BYTES} bytes")
        case _:
            return NoDaemon(path, getattr(error, "strerror", None) or str(error))

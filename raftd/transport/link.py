"""`Link`: copies bytes between a member's TLS connection and an nng socket (nng_socket(7)).

nng gets one end of a socket pair, through a listener that has only this connection. The ID of the
listener therefore identifies the sender of a message.

Inside TLS, the bytes are those of nng's own TCP transport. They begin with a greeting from each
end, which raftd exchanges as part of the handshake: in TLS 1.3, only that shows the caller that it
was accepted. In place of its greeting, the answering end may send REFUSAL and a reason.
"""

from __future__ import annotations

import socket
import ssl
from contextlib import ExitStack, suppress

import pynng
import trio
from pynng import lib
from pynng.exceptions import check_err

from raftd.scheduler.scheduler import Scheduler
from raftd.transport import streams
from raftd.transport.tls import TlsSession

REQ_GREETING = b"\0SP\0\0\x30\0\0"
REP_GREETING = b"\0SP\0\0\x31\0\0"
REFUSAL = b"refused:"
"""Has the same length as a greeting."""
RECORD_BYTES = 16 << 10
"""The maximum size of a TLS record. Reading this much leaves nothing in OpenSSL's buffer, where
epoll would not see it."""
CHUNK_BYTES = 4 * RECORD_BYTES
CHUNKS_PER_TURN = 16
CLOSE_TIMEOUT = 1.0
"""Seconds to wait for nng to close its end. It does not while it has no room for a request."""
_EMPTY = memoryview(b"")


class Link:
    """One TLS connection that is attached to an nng socket.

    The caller must call `run` immediately, and close `outer` afterwards.
    """

    def __init__(
        self, scheduler: Scheduler, nng: pynng.Socket, outer: ssl.SSLSocket, session: TlsSession
    ) -> None:
        """Raises OSError if the process is out of file descriptors or memory."""
        self.session = session
        self.is_open = True
        self.origin = ""
        """The caller's IP address, if the other end has opened the connection."""
        self._scheduler = scheduler
        self._outer = outer
        self._greeting = REP_GREETING if isinstance(nng, pynng.Req0) else REQ_GREETING
        self._scope = trio.CancelScope()
        self._outward: _Copier | None = None
        self._inner, self._listener = _attach(nng)
        self.number: int = self._listener.id

    def flush(self) -> None:
        """Send what nng has just written, without waiting for the next turn."""
        if self._outward is not None:
            self._outward.copy()

    def close(self) -> None:
        self.is_open = False
        self._scope.cancel()

    async def run(self) -> None:
        """Copy in both directions until either end, or `close`, closes the link."""
        try:
            with self._scope, suppress(OSError):
                await streams.send(self._inner, self._greeting)
                await streams.receive(self._inner, len(self._greeting))
                inward = _Copier(self, self._scheduler, self._outer, self._inner)
                self._outward = _Copier(self, self._scheduler, self._inner, self._outer)
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(inward.run)
                    nursery.start_soon(self._outward.run)
        finally:
            self.is_open = False
            self._outward = None
            await self._detach()

    async def _detach(self) -> None:
        """Detach from nng, and let nng close first: it leaks its end of the pair if the listener
        is closed while it sets up the connection."""
        with suppress(OSError):
            self._outer.shutdown(socket.SHUT_RDWR)
        with self._inner, suppress(OSError), trio.move_on_after(CLOSE_TIMEOUT) as scope:
            scope.shield = True
            self._inner.shutdown(socket.SHUT_WR)
            while await streams.receive_some(self._inner, CHUNK_BYTES):
                pass
        self._listener.close()


class _Copier:
    """Copies one direction of a link in callbacks, and stops reading while the target is full."""

    def __init__(
        self, link: Link, scheduler: Scheduler, source: socket.socket, target: socket.socket
    ) -> None:
        self._link = link
        self._scheduler = scheduler
        self._source = source
        self._target = target
        self._chunk_bytes = RECORD_BYTES if isinstance(source, ssl.SSLSocket) else CHUNK_BYTES
        self._unsent = _EMPTY
        self._full = trio.Event()

    async def run(self) -> None:
        with suppress(OSError):
            while True:
                self._scheduler.readable(self._source, self.copy)
                try:
                    self.copy()  # OpenSSL may have read more than the greeting
                    await self._full.wait()
                finally:
                    self._scheduler.forget(self._source)
                await streams.send(self._target, self._unsent)
                self._unsent, self._full = _EMPTY, trio.Event()
        self._link.close()

    def copy(self) -> None:
        if self._unsent or not self._link.is_open:
            return
        try:
            for _ in range(CHUNKS_PER_TURN):
                data = self._source.recv(self._chunk_bytes)
                if not data:
                    self._link.close()
                elif rest := streams.send_now(self._target, data):
                    self._unsent = rest
                    self._full.set()
                if self._unsent or len(data) < self._chunk_bytes:
                    return
        except (BlockingIOError, ssl.SSLWantReadError):
            pass
        except OSError:
            self._link.close()


def _attach(nng: pynng.Socket) -> tuple[socket.socket, pynng.Listener]:
    """Connect a socket pair to `nng`. Return the other end, and the listener. Raises OSError."""
    inner, nng_end = socket.socketpair(type=socket.SOCK_STREAM | socket.SOCK_NONBLOCK)
    with nng_end, ExitStack() as undo:
        undo.callback(inner.close)
        try:
            listener = nng.listen("socket://")
            undo.callback(listener.close)
            check_err(lib.nng_listener_set_int(listener.listener, b"socket:fd", nng_end.fileno()))
        except pynng.NNGException as error:
            raise OSError(str(error).lower()) from error
        nng_end.detach()
        undo.pop_all()
    inner.setblocking(False)
    return inner, listener

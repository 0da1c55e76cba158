"""`Connection`: one client's socket, with TLS, fairly scheduled reads and non-blocking writes.

An `HttpSession` (http1.py, http2.py) turns its bytes into exchanges. Nothing is read while
requests wait for their turn or the socket is full, so a client that sends too much only fills its
own buffers.
"""

from __future__ import annotations

import logging
import socket
import ssl
from collections.abc import Callable
from contextlib import suppress
from itertools import islice
from typing import Any, Protocol

import msgspec
import trio

from raftd.api.base.budget import Budget
from raftd.http.client_tls import ClientTls
from raftd.scheduler.scheduler import Scheduler
from raftd.scheduler.turns import Owner

log = logging.getLogger("raftd.http")

EXCHANGE_BYTES = 8 << 10
"""The fixed cost of an exchange in the memory budget, excluding its headers and bodies."""
READ_BYTES = 16 << 10
"""The largest TLS record. With less, OpenSSL would buffer bytes that epoll does not report."""
WRITE_BYTES = 128 << 10
UNSENT_BYTES = 16 << 20
"""No more responses are built for a connection that has this many unsent bytes."""
_WRITES_PER_TURN = 16
_CALLS_PER_TURN = 128
_BYTES_OF_CALL = 256
"""Parsing this many bytes takes at least as long as one call."""
_CALLS_OF_HANDSHAKE = 32
_HTTP2 = b"PRI "


class Client(msgspec.Struct, frozen=True):
    """The remote end of a connection from the IP address `host` to `local_host`.

    `certificate` (DER) and its `name` are empty if the client presented no certificate."""

    host: str
    local_host: str
    is_encrypted: bool
    name: str = ""
    certificate: bytes = b""


class HttpSession(Protocol):
    @property
    def is_busy(self) -> bool: ...

    @property
    def is_over(self) -> bool:
        """Whether the connection can be closed once all output is sent."""

    @property
    def wants_input(self) -> bool: ...

    def receive(self, data: bytes) -> None: ...

    def end_input(self) -> None:
        """Handle the end of input: the client has disconnected, or has half-closed the socket."""

    def take_output(self) -> bytes:
        """Remove and return pending output, at most about WRITE_BYTES."""

    def check(self, now: float) -> None:
        """Enforce the time limits."""

    def stop(self) -> None:
        """Accept no more requests."""

    def close(self) -> None: ...


class _Exchange(Protocol):
    """What a connection uses of an `Exchange`."""

    @property
    def has_room(self) -> bool: ...
    def notify(self, handler: Callable[[Any], object]) -> None: ...


class _Listener(Protocol):
    """What a connection uses of its `Listener`."""

    scheduler: Scheduler
    budget: Budget[Connection]
    handler: Callable[[Any], object]

    @property
    def tls(self) -> ClientTls: ...
    def establish(self, connection: Connection, *, http2: bool) -> HttpSession: ...
    def forget(self, connection: Connection) -> None: ...
    def refused(self, client: Client, error: OSError) -> None: ...


class Connection:
    def __init__(self, listener: _Listener, sock: socket.socket, client: Client) -> None:
        self.client = client
        self.owner = Owner("", hash(client.host))
        self.scheduler = listener.scheduler
        self.limits = listener.budget.limits
        self.poller = listener.budget.poller
        self.unread: dict[_Exchange, None] = {}
        """Exchanges with input that their handlers have not seen."""
        self.blocked: dict[_Exchange, list[Callable[[], None]]] = {}
        """For each exchange, the callbacks that are waiting for room in its response."""
        self.unsent = 0
        self._listener = listener
        self._memory = listener.budget.memory
        self._socket = sock
        self._held = 0
        self._session: HttpSession | None = None
        self._first_bytes = b""
        self._output = memoryview(b"")
        self._opened = self.scheduler.now
        self._blocked_since: float | None = None
        self._in_handshake = client.is_encrypted
        self._is_watched = False
        self._is_closed = False

    @property
    def is_busy(self) -> bool:
        return self._session is not None and self._session.is_busy

    # ---- memory

    def take(self, size: int) -> bool:
        if not self._memory.take(size, self._held):
            return False
        self._held += size
        return True

    def give_back(self, size: int) -> None:
        self._memory.free += size
        self._held -= size

    def queue(self, size: int) -> bool:
        """Count unsent bytes against the budget. Return False if they do not fit.

        A small amount always fits, so that a write or an error always gets its response."""
        if size <= EXCHANGE_BYTES:
            self._memory.free -= size
            self._held += size
        elif not self.take(size):
            return False
        self.unsent += size
        return True

    @property
    def has_room(self) -> bool:
        return self.unsent < UNSENT_BYTES and not self._memory.is_short

    @property
    def write_timeout(self) -> float:
        """Seconds for which the client may leave a response unread."""
        return self.limits.stream_write_timeout if self.has_room else self.limits.write_timeout

    # ---- reading

    def resume(self) -> None:
        """Schedule the next step: a turn for pending requests, or a read if there is room."""
        if self.unread:
            self.poller.wait_turn(self)
        elif not self._may_read:
            self.pause()
        elif not self._is_watched:
            self._is_watched = True
            self.poller.watch(self._socket, self)

    def pause(self) -> None:
        if self._is_watched:
            self._is_watched = False
            self.poller.unwatch(self._socket)

    @property
    def _may_read(self) -> bool:
        if self._is_closed or self._blocked_since is not None:
            return False
        return self._session is None or self._session.wants_input

    def take_turn(self) -> int:
        """Read and dispatch requests for one turn, and return the cost.

        It reads until nothing is left, so that calls begin together: a TLS read returns only one
        record, and a client may send one record per request."""
        cost = 0
        try:
            cost = self._step()
            while cost < _CALLS_PER_TURN and self._may_read and not self._in_handshake:
                if self.poller.time.is_over():
                    break
                cost += self._step() or 1
        except (BlockingIOError, ssl.SSLWantReadError):
            pass
        except Exception as error:
            self._fail(error)
        self.resume()
        return cost

    def _step(self) -> int:
        """Read once, unless requests wait, and pass on what has arrived. Returns the cost."""
        cost = 0
        if not self.unread and self._may_read:
            cost = self._handshake() if self._in_handshake else self._read()
        batch = list(islice(self.unread, _CALLS_PER_TURN))
        for exchange in batch:
            self.unread.pop(exchange, None)
            exchange.notify(self._listener.handler)
            if self.unread and self.poller.time.is_over():
                break
        return max(cost, len(batch))

    def _handshake(self) -> int:
        assert isinstance(self._socket, ssl.SSLSocket)
        try:
            self._socket.do_handshake()
            name = self._listener.tls.name_of(self._socket)
        except ssl.SSLWantReadError:
            pass
        except OSError as error:
            self._listener.refused(self.client, error)
            self.close()
        else:
            self._in_handshake = False
            if certificate := self._socket.getpeercert(binary_form=True):
                self.client = msgspec.structs.replace(
                    self.client, name=name, certificate=certificate
                )
        return _CALLS_OF_HANDSHAKE

    def _read(self) -> int:
        data = self._socket.recv(READ_BYTES)
        if not data:
            if self._session is None:
                self.close()
            else:
                self._session.end_input()
            return 0
        if self._session is None:
            data = self._first_bytes + data
            if _HTTP2.startswith(data):
                self._first_bytes = data
                return 0
            self._session = self._listener.establish(self, http2=data.startswith(_HTTP2))
        self._session.receive(data)
        return len(data) // _BYTES_OF_CALL

    # ---- writing

    def flush_soon(self) -> None:
        self.scheduler.soon(self._flush)

    def _flush(self) -> None:
        if self._session is None or self._blocked_since is not None:
            return
        try:
            self._write(self._session)
        except (BlockingIOError, ssl.SSLWantWriteError):
            self._blocked_since = self.scheduler.now
            self.scheduler.in_task(self._flush_when_writable)
        except Exception as error:
            self._fail(error)
        if self.blocked:
            for exchange in [each for each in self.blocked if each.has_room]:
                for resume in self.blocked.pop(exchange, ()):
                    resume()
        self.resume()

    def _write(self, session: HttpSession) -> None:
        for _ in range(_WRITES_PER_TURN):
            self._output = self._output or memoryview(session.take_output())
            if not self._output:
                if session.is_over:
                    self.close()
                return
            self._output = self._output[self._socket.send(self._output) :]
        self.scheduler.next(self.flush_soon)

    async def _flush_when_writable(self) -> None:
        if not self._is_closed:
            with suppress(trio.ClosedResourceError):
                await trio.lowlevel.wait_writable(self._socket)
        self._blocked_since = None
        self.flush_soon()

    # ---- timeouts and closing

    def check(self, now: float) -> bool:
        if self._session is None:
            if now - self._opened > self.limits.message_timeout:
                self.close()
        elif self._blocked_since is not None and now - self._blocked_since > self.write_timeout:
            self.close()
        else:
            self._session.check(now)
            if self.unread or self.blocked:
                self.flush_soon()
        return not self._is_closed

    def stop(self) -> None:
        """Close the connection once the requests in flight have completed."""
        if self._session is None:
            self.close()
        else:
            self._session.stop()
            self.flush_soon()

    def _fail(self, error: Exception) -> None:
        if not isinstance(error, OSError):
            log.error("connection from %s failed unexpectedly", self.client.host, exc_info=error)
        self.close()

    def close(self) -> None:
        if self._is_closed:
            return
        self._is_closed = True
        self.pause()
        trio.lowlevel.notify_closing(self._socket)
        with self._socket, suppress(OSError):
            # Unread input makes the kernel reset the connection, and the client lose the error.
            socket.socket.recv(self._socket, WRITE_BYTES)
        session, self._session = self._session, None
        if session is not None:
            session.close()
        self.unread.clear()
        self._listener.forget(self)

"""`TlsDialer` and `PlainDialer`: keep an nng socket connected to a node, or report why they cannot.

A dialer is a task that connects, and reconnects after each failure. It closes the nng socket when
it exits.

If a connection has closed and a new one is refused, the peer's process has probably exited. The
dialer reports that once for each closed connection. It is only a hint, because a firewall can have
the same effect.
"""

from __future__ import annotations

import socket
import ssl
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import ExitStack, closing
from functools import partial

import msgspec
import pynng
import trio

from raftd.scheduler.scheduler import Scheduler
from raftd.transport import streams
from raftd.transport.connections import Connection, Connections
from raftd.transport.errors import ConnectionRefused, NotConnected, Rejected, WrongCertificate
from raftd.transport.hosts import ResolvedHost, reason_of
from raftd.transport.link import REFUSAL, REP_GREETING, REQ_GREETING, Link
from raftd.transport.tls import Tls, TlsSession

RETRY_DELAYS = (0.02, 0.25)
"""The initial and the maximum delay between two connection attempts, in seconds."""
REJECTION_DELAY = 0.5
"""The delay after a rejected certificate. It is longer because handshakes cost CPU time."""
HANDSHAKE_TIMEOUT = 5.0
SETTLE_TIME = 0.9
"""After this many seconds, an attempt counts as unanswered, and a connection as stable."""
_CONNECTIONS = 4
"""One connection, and others that are about to close."""
_MAX_REASON_BYTES = 200


class Dialer(ABC):
    def __init__(self, scheduler: Scheduler, nng: pynng.Socket, host: ResolvedHost) -> None:
        self.host = host
        self.trouble: str | None = None
        """Why the last attempt failed."""
        self.is_rejected = False
        """Whether the last attempt failed because the peer rejected this node's certificate."""
        self.link: Link | None = None
        """The most recent encrypted connection, even if it is closed."""
        self.on_exit: Callable[[], object] = bool
        """Called when the peer's process seems to have exited."""
        self._was_connected = False
        """Whether there has been a connection since the last call of `on_exit`."""
        self._scheduler = scheduler
        self._nng = nng
        self._connections = Connections(nng, _CONNECTIONS)
        self._cancel_scope = trio.CancelScope()
        self._attempt = trio.CancelScope()
        self._started_at = trio.current_time()
        scheduler.in_task(self._run)

    @property
    def is_connected(self) -> bool:
        return bool(self._connections) and not self._attempt.cancel_called

    def redial(self) -> None:
        """Abort the current connection or connection attempt, and start a new attempt."""
        self._attempt.cancel()

    def close(self) -> None:
        self._cancel_scope.cancel()

    @abstractmethod
    async def diagnose(self) -> None:
        """Bring `trouble` up to date."""

    @abstractmethod
    async def _connect(self) -> None:
        """Connect, and return when the connection closes. Raises NotConnected."""

    async def _run(self) -> None:
        delay = RETRY_DELAYS[0]
        with self._cancel_scope, closing(self._nng):
            while True:
                with trio.CancelScope() as self._attempt:
                    self._started_at = trio.current_time()
                    try:
                        await self._connect()
                    except NotConnected as error:
                        self.trouble, self.is_rejected = str(error), isinstance(error, Rejected)
                        if isinstance(error, Rejected | WrongCertificate):
                            delay = REJECTION_DELAY
                        if isinstance(error, ConnectionRefused) and self._was_connected:
                            self._was_connected = False
                            self.on_exit()
                    if self._has_settled:
                        delay = RETRY_DELAYS[0]
                    await trio.sleep(delay)
                    delay = min(2 * delay, RETRY_DELAYS[1])
                await trio.lowlevel.checkpoint()

    @property
    def _has_settled(self) -> bool:
        return trio.current_time() - self._started_at >= SETTLE_TIME


class TlsDialer(Dialer):
    """Connects with TLS, and requires the peer's certificate to identify the member `name`."""

    def __init__(
        self, scheduler: Scheduler, nng: pynng.Socket, host: ResolvedHost, tls: Tls, name: str
    ) -> None:
        super().__init__(scheduler, nng, host)
        self._tls = tls
        self._name = name

    @property
    def is_connected(self) -> bool:
        return self.link is not None and self.link.is_open and super().is_connected

    async def diagnose(self) -> None:
        if not self.is_connected and self.trouble is None and self._has_settled:
            self.trouble = self.host.timeout_reason

    async def _connect(self) -> None:
        try:
            sock, session = await open_tls(self.host, self._tls, self._name)
        except trio.Cancelled:
            if self._has_settled:
                self.trouble, self.is_rejected = self.host.timeout_reason, False
            raise
        with sock:
            if not self._tls.accepts(session):  # trust may have changed meanwhile
                return
            try:
                self.link = Link(self._scheduler, self._nng, sock, session)
            except OSError as error:
                raise NotConnected(reason_of(error)) from None
            self.trouble, self.is_rejected = None, False
            self._was_connected = True
            try:
                await self.link.run()
            finally:
                # After an outage, old heartbeats would make the peer follow a former leader.
                if self._attempt.cancel_called:
                    streams.discard_unsent(sock)


async def open_tls(host: ResolvedHost, tls: Tls, name: str) -> tuple[ssl.SSLSocket, TlsSession]:
    """Connect to the member `name`, and exchange the greetings. Raises NotConnected."""
    if not tls.own:
        raise NotConnected("it requires TLS, but this node has no [tls] section")
    with await host.connect() as plain, ExitStack() as undo, trio.move_on_after(HANDSHAKE_TIMEOUT):
        try:
            sock = undo.enter_context(streams.wrap_tls(plain, tls.context(ssl.PROTOCOL_TLS_CLIENT)))
            session = await _greet(sock, tls, name)
        except OSError as error:
            raise streams.explain(error, tls.unknown) from None
        undo.pop_all()
        host.confirm()
        return sock, session
    raise NotConnected("the TLS handshake timed out")


async def _greet(sock: ssl.SSLSocket, tls: Tls, name: str) -> TlsSession:
    """Perform the handshake, verify the peer, and greet it. Raises NotConnected, OSError."""
    own = tls.own
    await streams.handshake(sock)
    session = tls.identify(sock, own)
    if session.other.name != name:
        raise WrongCertificate(f"it was issued for {session.other.name!r}, not for {name!r}")
    # Read first: after a refusal, a write could fail and hide the reason.
    greeting = await streams.receive(sock, len(REP_GREETING))
    if greeting == REFUSAL:
        why = (await streams.receive_some(sock, _MAX_REASON_BYTES)).decode(errors="replace")
        raise Rejected(why if why.isprintable() else repr(why))
    if greeting != REP_GREETING:
        raise NotConnected("it does not use the raftd peer protocol")
    await streams.send(sock, REQ_GREETING)
    return session


class PlainDialer(Dialer):
    """Connects to tcp:// and ipc:// addresses, for which nng opens the connection itself.

    nng would try only the first IP address of a host name, leaves a lost SYN to TCP's slow
    retransmissions, and does not report why it fails. A short probe connection finds a working
    address as soon as there is one, and the reason for a failure.
    """

    def __init__(self, scheduler: Scheduler, nng: pynng.Socket, host: ResolvedHost) -> None:
        super().__init__(scheduler, nng, host)
        self._needs_probe = host.address.is_name
        """False for the first attempt at a fixed address, which a probe would only delay."""
        self._dialer_id: int | None = None
        """nng's number of the dialer of the latest attempt."""
        self._closed = trio.lowlevel.ParkingLot()
        self._connections.on_closed = lambda closed: scheduler.next(
            partial(self._connection_closed, closed)
        )

    async def diagnose(self) -> None:
        trouble = None
        if not self.is_connected:
            with trio.move_on_after(HANDSHAKE_TIMEOUT) as waiting:
                try:
                    await self._probe(greet=False)
                except NotConnected as error:
                    trouble = str(error)
            if waiting.cancelled_caught:
                trouble = self.host.timeout_reason
        self.trouble = trouble

    async def _connect(self) -> None:
        url = await self._probe(greet=True) if self._needs_probe else str(self.host.address)
        self._needs_probe = True
        try:
            dialer = self._nng.dial(url, block=False)
        except pynng.NNGException as error:
            raise NotConnected(str(error).lower()) from None
        self.trouble = None
        self._dialer_id = dialer.id
        with closing(dialer):
            await self._closed.park()

    def _connection_closed(self, closed: Connection) -> None:
        self._was_connected = True
        if closed.dialer != self._dialer_id:  # nng can report a replaced connection late
            return
        if not self._connections:  # nng may have reconnected already
            self._closed.unpark_all()

    async def _probe(self, *, greet: bool) -> str:
        """Return a URL of the peer, without a host name, that accepts connections. With `greet`,
        the peer must also respond to a greeting. Raises NotConnected."""
        address = self.host.address
        try:
            if address.path:
                with trio.socket.socket(socket.AF_UNIX) as local:
                    await local.connect(address.path)
                return str(address)
            with await self.host.connect() as sock:
                if greet:
                    await greet_plain(sock)
                return str(msgspec.structs.replace(address, host=sock.getpeername()[0]))
        except ConnectionRefusedError as error:
            raise ConnectionRefused(reason_of(error)) from None
        except OSError as error:
            raise NotConnected(reason_of(error)) from None


async def greet_plain(sock: socket.socket) -> None:
    """Exchange the greetings on an unencrypted probe connection. Raises OSError.

    If a connection closes before its greeting, nng accepts no other one for 0.1 s."""
    await streams.send(sock, REQ_GREETING)
    await streams.receive(sock, len(REP_GREETING))

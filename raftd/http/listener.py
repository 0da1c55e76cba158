"""`Listener`: serves HTTP on some addresses, with one handler and one budget.

    listener = Listener(scheduler, lambda exchange: exchange.respond(200, TEXT, b"ok"), Limits())
    await nursery.start(listener.serve, [Url("127.0.0.1", 9723)])

At the connection limit, a new connection replaces one that has not yet completed its handshake and
sent data, so unidentified peers cannot displace clients. Beyond that, raftd.api.base.budget
decides.
"""

from __future__ import annotations

import logging
import math
import socket
import ssl
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from functools import partial

import trio

from raftd.api.base.budget import Budget
from raftd.api.base.limits import Limits
from raftd.findings import Fact
from raftd.http.client_tls import ClientTls
from raftd.http.connection import Client, Connection, HttpSession
from raftd.http.exchange import Exchange
from raftd.http.http1 import Http1
from raftd.scheduler.scheduler import Scheduler
from raftd.scheduler.time_slice import TimeSlice
from raftd.scheduler.turns import Owner
from raftd.transport.listening import Listening, bind
from raftd.wire.address import Address

log = logging.getLogger("raftd.http")

FALLBACK_DELAY = 120.0
"""Seconds that an https:// host name waits for a local address before all interfaces are used."""
_ACCEPT_BATCH = 16
_RETRY_INTERVAL = 0.05
_WARNING_INTERVAL = 60.0
_TCP_NOTSENT_LOWAT = 25
"""From <linux/tcp.h>. A Python that was built for old kernels lacks the name."""
_OPTIONS = (
    (socket.IPPROTO_TCP, socket.TCP_NODELAY, 1),
    (socket.IPPROTO_TCP, _TCP_NOTSENT_LOWAT, 128 << 10),  # the kernel's memory is bounded, too
    (socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1),  # a host that is gone is noticed in two minutes
    (socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 60),
    (socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 10),
    (socket.IPPROTO_TCP, socket.TCP_KEEPCNT, 6),
)


class Listener:
    """An HTTP server. To enable HTTP/2, which loads libnghttp2, pass raftd.http.http2.Http2."""

    def __init__(
        self,
        scheduler: Scheduler,
        handler: Callable[[Exchange], object],
        limits: Limits,
        http2: Callable[[Connection], HttpSession] | None = None,
    ) -> None:
        self.scheduler = scheduler
        self.handler = handler
        self.budget: Budget[Connection] = Budget(scheduler, limits)
        self._http2 = http2
        self._tls: Callable[[], ClientTls] | None = None
        self._anonymous: dict[Connection, None] = {}
        """Connections that have not yet completed the handshake and sent data, oldest first."""
        self._silent_until: dict[str, float] = {}
        self._listening: list[Listening] = []

    @property
    def open_urls(self) -> str:
        urls = (str(each.address) for each in self._listening if not each.is_waiting)
        return ", ".join(urls) or "no address yet"

    def facts(self) -> Iterator[Fact]:
        """Report the problems with the addresses."""
        for listening in self._listening:
            if listening.problem:
                yield Fact(listening.code, listening.problem)

    def use(self, tls: Callable[[], ClientTls]) -> None:
        """Set the function that returns the current TLS configuration for new connections."""
        self._tls = tls

    @property
    def tls(self) -> ClientTls:
        assert self._tls is not None
        return self._tls()

    def disconnect(self, unwanted: Callable[[Client], bool]) -> None:
        for connection in [each for each in self.budget.connections if unwanted(each.client)]:
            connection.close()

    async def serve(
        self,
        addresses: Sequence[Address],
        *,
        task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Serve until canceled, then give open requests a grace period. Raises CannotListen."""
        try:
            async with trio.open_nursery() as nursery:
                for address in addresses:
                    listen = partial(self._listen, nursery)
                    listening = Listening(self.scheduler, address, listen, FALLBACK_DELAY)
                    self._listening.append(listening)
                    await listening.update()
                    nursery.start_soon(listening.maintain)
                task_status.started()
                await trio.sleep_forever()
        finally:
            for connection in list(self.budget.connections):
                connection.stop()
            with trio.move_on_after(self.budget.limits.grace, shield=True):
                while self.budget.connections:  # noqa: ASYNC110
                    await trio.sleep(_RETRY_INTERVAL)
            self.disconnect(lambda _: True)

    def _listen(self, nursery: trio.Nursery, address: Address) -> tuple[Callable[[], None], int]:
        sock, port = bind(address)
        for option in _OPTIONS:
            sock.setsockopt(*option)  # connections inherit them
        scope = trio.CancelScope()
        nursery.start_soon(self._accept, sock, address, scope)

        def stop() -> None:
            scope.cancel()
            sock.shutdown(socket.SHUT_RD)  # frees the port before the task closes the socket

        return stop, port

    async def _accept(self, sock: socket.socket, address: Address, scope: trio.CancelScope) -> None:
        with sock, scope:
            while True:
                await trio.lowlevel.wait_readable(sock)
                try:
                    for _ in TimeSlice().steps(_ACCEPT_BATCH):
                        accepted, remote = sock.accept()
                        local = accepted.getsockname()
                        hosts = [each[0].removeprefix("::ffff:") for each in (remote, local)]
                        self.add(accepted, Client(hosts[0], hosts[1], address.is_encrypted))
                except (BlockingIOError, ConnectionError, ssl.SSLError):
                    pass
                except OSError as error:  # usually too many open files, which is temporary
                    self._warn("cannot accept connections on %s: %s", address, error.strerror)
                    await trio.sleep(_RETRY_INTERVAL)

    def add(self, sock: socket.socket, client: Client) -> None:
        sock.setblocking(False)
        if self.budget.is_full and self._anonymous:
            ((most, _),) = Counter(each.owner for each in self._anonymous).most_common(1)
            self._replace(next(each for each in self._anonymous if each.owner == most))
        if client.is_encrypted:
            context = self.tls.context(ssl.PROTOCOL_TLS_SERVER)
            context.set_alpn_protocols(["h2", "http/1.1"] if self._http2 else ["http/1.1"])
            sock = context.wrap_socket(sock, server_side=True, do_handshake_on_connect=False)
        connection = Connection(self, sock, client)
        self._anonymous[connection] = None
        self.budget.add(connection)
        self.budget.poller.check_regularly(connection)
        connection.resume()

    def establish(self, connection: Connection, *, http2: bool) -> HttpSession:
        """Admit an identified client that has sent its first bytes, and return its session.

        Raises ConnectionRefusedError at the connection limit, unless another can be replaced."""
        self.forget(connection)
        connection.owner = Owner(connection.client.name, connection.owner.pid)
        if self.budget.is_full:
            replaced = self.budget.to_replace(connection.owner)
            self._replace(replaced or connection)
            if replaced is None:
                raise ConnectionRefusedError
        self.budget.add(connection)
        return self._http2(connection) if http2 and self._http2 else Http1(connection)

    def _replace(self, connection: Connection) -> None:
        limit = self.budget.limits.connections
        host = connection.client.host
        self._warn("connection limit of %d reached: closing a connection from %s", limit, host)
        connection.close()

    def forget(self, connection: Connection) -> None:
        self._anonymous.pop(connection, None)
        self.budget.discard(connection)

    def refused(self, client: Client, error: OSError) -> None:
        """Log a failed handshake, unless it was merely abandoned, as by a port probe."""
        if isinstance(error, ssl.SSLError) and error.errno == ssl.SSL_ERROR_SSL:
            reason = self.tls.reason_for(error)
            self._warn("the TLS handshake with the client at %s failed: %s", client.host, reason)

    def _warn(self, message: str, *arguments: object) -> None:
        """Log each kind of message as a warning at most once a minute, and otherwise as debug."""
        now = self.scheduler.now
        if now >= self._silent_until.get(message, -math.inf):
            self._silent_until[message] = now + _WARNING_INTERVAL
            log.warning(message, *arguments)
        else:
            log.debug(message, *arguments)

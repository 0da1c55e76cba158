"""`Server`: responds to the requests of other nodes, with one Rep0 socket and several contexts.

Each request goes to a handler, and what the handler returns is sent back. nng itself closes a
connection that does not use its protocol or that announces too large a message, and a tcp://
connection that has not greeted after 10 seconds. Connections that do not accept their responses are
closed here.
"""

from __future__ import annotations

import logging
import socket
import struct
from collections.abc import Callable, Iterator
from itertools import islice
from pathlib import Path

import pynng
import trio
from pynng import lib
from pynng.exceptions import check_err
from pynng.sockaddr import In6Addr, InAddr

from raftd.scheduler.future import Future
from raftd.scheduler.scheduler import Scheduler, Timer
from raftd.transport.acceptor import Acceptor
from raftd.transport.anonymous import AnonymousServer
from raftd.transport.connections import Connection, Connections
from raftd.transport.contexts import ROUTING_BYTES, Context
from raftd.transport.errors import CannotListen
from raftd.transport.link import Link
from raftd.transport.listening import Listen, Listening, Stop, in_use, listen_address
from raftd.transport.tls import Tls
from raftd.transport.trust import VerifiedPeer
from raftd.wire import codec
from raftd.wire.address import Address

log = logging.getLogger("raftd.transport")

Handler = Callable[[bytes, VerifiedPeer | None], Future[bytes | None]]
"""Takes a request, and its sender if the connection is encrypted. Returns the response."""

MAX_CONNECTIONS = 256
"""Far more than the members need, and far fewer than the files that a process may open."""
FREE_RECEIVERS = 48
SEND_TIMEOUT = 5.0
"""Seconds until a response must fit into the connection's buffers."""
POLL_DELAYS = (0.001, 0.05)
"""The initial and the maximum delay between two checks whether a response was sent, in seconds."""
_RETRY_DELAY = 0.1


class Receiver:
    """An nng context that receives one request at a time and sends the response."""

    def __init__(self, server: Server, socket: pynng.Socket, handler: Handler) -> None:
        self._server = server
        self._handler = handler
        self._context = Context(server.scheduler, socket, self._received, self._failed)
        self._pipe_id = 0
        self._link: Link | None = None
        self._deadline = 0.0
        self._delay = 0.0
        self._timer = Timer(bool)
        self._context.receive()

    def close(self) -> None:
        self._timer.cancel()
        self._context.close()

    def _poll_send(self) -> None:
        """After a pause, wait longer for the response to be sent, or receive the next request."""
        try:
            done = self._context.has_sent()
        except pynng.NNGException:
            done = True  # the sender has disconnected
        if not done and trio.current_time() < self._deadline:
            self._wait(min(2 * self._delay, POLL_DELAYS[1]))
            return
        if not done:
            log.warning("closed a peer connection that does not read its responses")
            self._context.stop_sending()
            self._server.connections.close(self._pipe_id)
        self._context.receive()

    def _wait(self, delay: float) -> None:
        self._delay = delay
        self._timer = self._server.scheduler.at(trio.current_time() + delay, self._poll_send)

    def _failed(self, error: pynng.NNGException) -> None:
        if isinstance(error, pynng.Closed):
            self._context.close()
        else:  # out of memory, for example
            log.warning("cannot receive requests from peers: %s", str(error).lower())
            self._wait(_RETRY_DELAY)

    def _received(self, request: bytes, pipe_id: int) -> None:
        self._pipe_id = pipe_id
        connection = self._server.connections.used(pipe_id)
        sender = None
        if (links := self._server.links) is not None:
            link = self._link = links.get(connection.listener) if connection else None
            if link is None or not link.is_open:  # its certificate may no longer be trusted
                self._context.receive()
                return
            sender = link.session.other
        if connection is not None and connection.sender is None:
            connection.sender = sender.name if sender else _claimed_sender(request)
        self._server.handled = connection
        try:
            future = self._handler(request, sender)
        except Exception as error:
            future = Future.failed(error)
        self._server.count_waiting(1)
        future.when_done(self._respond)

    def _respond(self, future: Future[bytes | None]) -> None:
        self._server.count_waiting(-1)
        try:
            response = future.result()
        except Exception:
            log.exception("failed to handle a request from a peer")
            response = None
        if response is not None and len(response) > self._server.max_message_bytes:
            log.error(
                "dropped a response of %d bytes: the message size limit is %d bytes",
                len(response),
                self._server.max_message_bytes,
            )
            response = None
        try:
            is_sent = response is None or self._context.send(response)
            if self._link is not None:
                self._link.flush()
            if not is_sent:
                self._deadline = trio.current_time() + SEND_TIMEOUT
                self._wait(POLL_DELAYS[0])
                return
        except pynng.NNGException:
            pass  # the sender has disconnected
        self._context.receive()


def _claimed_sender(request: bytes) -> str:
    try:
        return codec.decode(request).sender
    except codec.DecodeError:
        return ""


class Server:
    """Serves requests at one address. Messages have at most `max_message_bytes`."""

    def __init__(
        self,
        scheduler: Scheduler,
        *,
        max_message_bytes: int,
        max_connections: int = MAX_CONNECTIONS,
    ) -> None:
        self.scheduler = scheduler
        self.max_message_bytes = max_message_bytes
        self._socket = pynng.Rep0(recv_max_size=max_message_bytes + ROUTING_BYTES)
        self.connections = Connections(self._socket, max_connections)
        self.links: dict[int, Link] | None = None
        """The encrypted connections, by their numbers. None without TLS."""
        self.handled: Connection | None = None
        """The connection of the request that was last passed to the handler."""
        self._listening: Listening | None = None
        self._receivers: list[Receiver] = []
        self._unused: Iterator[Receiver] = iter(())
        """Creates the remaining receivers, when they are needed."""
        self._waiting = 0
        self.is_closed = False

    @property
    def is_waiting(self) -> bool:
        """True while the host lacks the address."""
        return self._listening is not None and self._listening.is_waiting

    @property
    def problem(self) -> str | None:
        """Why other nodes cannot connect."""
        return None if self._listening is None or self.connections else self._listening.problem

    def origin_of(self, name: str) -> str | None:
        """Return the IP address from which that node last called, if it is still connected."""
        return self.origin(self.connections.last_of(name))

    def origin(self, connection: Connection | None) -> str | None:
        """Return the remote IP address, or None for a Unix socket or a closed connection."""
        if connection is None:
            return None
        if self.links is not None:
            link = self.links.get(connection.listener)
            return link.origin if link is not None else None
        try:
            remote = connection.pipe.remote_address
        except pynng.NNGException:  # it has just ended
            return None
        if isinstance(remote, InAddr):
            return socket.inet_ntoa(struct.pack("=I", remote.addr))
        if isinstance(remote, In6Addr):
            return socket.inet_ntop(socket.AF_INET6, remote.addr).removeprefix("::ffff:")
        return None

    async def listen(
        self, nursery: trio.Nursery, url: str, tls: Tls, anonymous: AnonymousServer
    ) -> str:
        """Listen on `url`, now or when the host has that address. Return `url`, with the actual
        port in place of 0. `nursery` must exit before `close`. Raises CannotListen."""
        address = listen_address(url)
        if address.path:
            self._restrict_access(Path(address.path))
            self._listen_plaintext(address)
            return url
        listen: Listen = self._listen_plaintext
        if address.is_encrypted:
            acceptor = Acceptor(self.scheduler, nursery, self._socket, tls, anonymous)
            self.links, listen = acceptor.links, acceptor.listen
        self._listening = Listening(self.scheduler, address, listen)
        await self._listening.update()
        nursery.start_soon(self._listening.maintain)
        return str(self._listening.address)

    def _listen_plaintext(self, address: Address) -> tuple[Stop, int]:
        try:
            listener = self._socket.listen(str(address))
        except pynng.AddressInUse as error:
            raise in_use(address) from error
        except pynng.NNGException as error:
            raise CannotListen(f"cannot listen on {address}: {str(error).lower()}") from error
        return listener.close, listen_address(listener.url).port

    def _restrict_access(self, path: Path) -> None:
        """Restrict the socket to this user. nng replaces a stale socket, but it would also replace
        any other file, so that raises CannotListen."""
        if path.exists() and not path.is_socket():
            raise CannotListen(
                f"cannot listen on {path}: the file exists and is not a socket; use another path"
            )
        check_err(lib.nng_socket_set_int(self._socket.socket, b"ipc:permissions", 0o600))

    def serve(self, handler: Handler, receivers: int) -> None:
        """Handle up to `receivers` requests at a time, until closed."""
        self._unused = (Receiver(self, self._socket, handler) for _ in range(receivers))
        self.count_waiting(0)

    def count_waiting(self, change: int) -> None:
        """Count the receivers that wait for their handler, and add others in their place."""
        self._waiting += change
        missing = self._waiting + FREE_RECEIVERS - len(self._receivers)
        if missing > 0 and not self.is_closed:
            self._receivers += islice(self._unused, missing)

    def close(self) -> None:
        self.is_closed = True
        for receiver in self._receivers:
            receiver.close()
        if self._listening is not None:
            self._listening.close()
        self._socket.close()

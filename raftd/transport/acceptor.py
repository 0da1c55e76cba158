"""`Acceptor`: accepts TLS connections, and links those of members to the server's nng socket.

Because any client can open a connection and send nothing, handshakes have a short timeout, and only
a few may be unfinished. At that limit, the host with the most of them loses its oldest one.
"""

from __future__ import annotations

import logging
import socket
import ssl
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

import pynng
import trio

from raftd.scheduler.scheduler import Scheduler
from raftd.transport import streams
from raftd.transport.anonymous import AnonymousServer, receive_request
from raftd.transport.errors import WrongCertificate
from raftd.transport.link import REFUSAL, REP_GREETING, REQ_GREETING, Link
from raftd.transport.listening import Stop, bind
from raftd.transport.tls import Tls, TlsSession
from raftd.wire.address import Address

log = logging.getLogger("raftd.transport")

HANDSHAKE_TIMEOUT = 5.0
"""Seconds until a member must have sent its greeting, or an anonymous caller its request."""
MAX_HANDSHAKES = 64
_RETRY_DELAY = 0.1


class Acceptor:
    """Serves each connection in a task of `nursery`. `nng` must stay open until they all exit."""

    def __init__(
        self,
        scheduler: Scheduler,
        nursery: trio.Nursery,
        nng: pynng.Socket,
        tls: Tls,
        anonymous: AnonymousServer,
    ) -> None:
        self._scheduler = scheduler
        self._nursery = nursery
        self._nng = nng
        self._tls = tls
        self._anonymous = anonymous
        self.links: dict[int, Link] = {}
        """The open links, by `Link.number`."""
        self._handshakes: dict[trio.CancelScope, str] = {}
        """The unfinished handshakes, oldest first, each with the caller's IP address."""
        self._closed = 0

    def listen(self, address: Address) -> tuple[Stop, int]:
        """See `listening.Listen`."""
        listener, port = bind(address)
        self._nursery.start_soon(self._accept, listener)

        def stop() -> None:
            trio.lowlevel.notify_closing(listener)
            listener.close()

        return stop, port

    async def _accept(self, listener: socket.socket) -> None:
        """Accept one connection in each turn, so that handshakes cannot stall the node."""
        while listener.fileno() != -1:
            try:
                await trio.lowlevel.wait_readable(listener)
                plain, (ip, *_) = listener.accept()
            except (BlockingIOError, ConnectionError, trio.ClosedResourceError):
                continue
            except OSError:  # too many open files, for example
                await trio.sleep(_RETRY_DELAY)
            else:
                self._nursery.start_soon(self._serve, plain, ip.removeprefix("::ffff:"))

    async def _serve(self, plain: socket.socket, ip: str) -> None:
        try:
            with plain, ExitStack() as stack:
                with self._handshake_slot(ip) as limit:
                    await trio.lowlevel.wait_readable(plain)
                    sock = stack.enter_context(streams.wrap_tls(plain, self._context()))
                    caller = await self._greet(sock, self._tls.own)
                if limit.cancelled_caught:
                    self._count_closed(ip)
                elif isinstance(caller, bytes):
                    await self._anonymous.serve(sock, caller, ip)
                elif self._tls.accepts(caller):  # trust may have changed meanwhile
                    link = Link(self._scheduler, self._nng, sock, caller)
                    link.origin = ip
                    self.links[link.number] = link
                    stack.callback(self.links.pop, link.number)
                    await link.run()
        except (OSError, WrongCertificate) as error:
            log.debug("closed a connection from %s: %s", ip, str(error))

    def _context(self) -> ssl.SSLContext:
        allows_anonymous = self._anonymous.handler is not None and self._tls.trust.listed
        mode = ssl.CERT_OPTIONAL if allows_anonymous else ssl.CERT_REQUIRED
        return self._tls.context(ssl.PROTOCOL_TLS_SERVER, mode)

    async def _greet(self, sock: ssl.SSLSocket, own: str) -> TlsSession | bytes:
        """Perform the handshake, and return a member's session or an anonymous request. Raises
        OSError, WrongCertificate."""
        await streams.handshake(sock)
        if sock.getpeercert(binary_form=True) is None:
            return await receive_request(sock)
        try:
            session = self._tls.identify(sock, own)
        except WrongCertificate as error:
            await streams.send(sock, REFUSAL + error.why.encode())
            raise
        await streams.send(sock, REP_GREETING)
        if await streams.receive(sock, len(REQ_GREETING)) != REQ_GREETING:
            raise OSError("it does not use the raftd peer protocol")
        return session

    @contextmanager
    def _handshake_slot(self, ip: str) -> Iterator[trio.CancelScope]:
        if len(self._handshakes) >= MAX_HANDSHAKES:
            ((busiest, _),) = Counter(self._handshakes.values()).most_common(1)
            oldest = next(each for each, source in self._handshakes.items() if source == busiest)
            del self._handshakes[oldest]
            oldest.cancel()
        with trio.move_on_after(HANDSHAKE_TIMEOUT) as scope:
            self._handshakes[scope] = ip
            try:
                yield scope
            finally:
                self._handshakes.pop(scope, None)

    def _count_closed(self, ip: str) -> None:
        self._closed += 1
        if self._closed.bit_count() == 1:
            # A member's handshake also times out if its host or the network fails.
            log.warning(
                "closed %d connections so far that did not complete the handshake, the latest from"
                " %s",
                self._closed,
                ip,
            )

"""`call` and `AnonymousServer`: one request from a caller without a certificate.

A joining host is such a caller. After the TLS handshake, the caller sends its request and the
node its response, each as a length (4 bytes, big-endian) and that many bytes. Then the connection
is closed. An anonymous caller never reaches nng.
"""

from __future__ import annotations

import logging
import ssl
from collections.abc import Awaitable, Callable, Collection
from contextlib import ExitStack

import trio

from raftd.transport import hosts, streams
from raftd.transport.errors import NotConnected, Rejected, Unreachable, WrongCertificate
from raftd.transport.tls import NOT_LISTED
from raftd.transport.trust import fingerprint
from raftd.wire.address import Address, AddressError, parse

log = logging.getLogger("raftd.transport")

AnonymousHandler = Callable[[bytes, str], Awaitable[bytes | None]]
"""Takes a request and the caller's IP address. Returns the response, or None to send none."""

MAX_REQUEST_BYTES = 4 << 10
MAX_RESPONSE_BYTES = 1 << 20
MAX_CONCURRENT = 8
"""How many requests are handled concurrently. Further callers get no response."""
RESPONSE_TIMEOUT = 15.0
"""Seconds to handle a request and send the response."""
CALL_TIMEOUT = 25.0
MIN_FINGERPRINT_BYTES = 16


class AnonymousServer:
    """The server side: passes anonymous requests to `handler`."""

    def __init__(self) -> None:
        self.handler: AnonymousHandler | None = None
        self._count = 0

    async def serve(self, sock: ssl.SSLSocket, request: bytes, ip: str) -> None:
        """Handle a request and respond, unless there are too many callers. Raises OSError."""
        if self._count >= MAX_CONCURRENT:
            return
        self._count += 1
        try:
            with trio.move_on_after(RESPONSE_TIMEOUT):
                if (response := await self._handle(request, ip)) is not None:
                    await _send(sock, response)
        finally:
            self._count -= 1

    async def _handle(self, request: bytes, ip: str) -> bytes | None:
        assert self.handler is not None
        try:
            return await self.handler(request, ip)
        except Exception:
            log.exception("failed to handle a request from %s", ip)
            return None


async def receive_request(sock: ssl.SSLSocket) -> bytes:
    """Read a caller's request. Raises OSError."""
    return await _receive(sock, MAX_REQUEST_BYTES)


async def call(address: str, fingerprints: Collection[bytes], request: bytes) -> bytes:
    """Send `request` to the node at a tls+tcp:// address, and return its response.

    Raises WrongCertificate, and sends nothing, unless the fingerprint of the node's certificate
    begins with one of `fingerprints`. Raises Unreachable for other failures.
    """
    if len(request) > MAX_REQUEST_BYTES:
        raise NotConnected(f"the request is larger than {MAX_REQUEST_BYTES} bytes")
    try:
        target = parse(address)
    except AddressError as error:
        raise NotConnected(str(error)) from None
    if not target.is_encrypted:
        raise NotConnected("its address is not encrypted")
    expected = tuple(each for each in fingerprints if len(each) >= MIN_FINGERPRINT_BYTES)
    sent = False
    with trio.move_on_after(CALL_TIMEOUT):
        try:
            with await _connect(target, expected) as sock:
                sent = True
                await _send(sock, request)
                return await _receive(sock, MAX_RESPONSE_BYTES)
        except OSError as error:
            why = streams.explain(error)
            if isinstance(why, Rejected):
                raise NotConnected("it accepts connections only from members") from None
            raise Unreachable(str(why), sent=sent) from None
    raise Unreachable(f"no response within {CALL_TIMEOUT:.0f} s", sent=sent)


async def _connect(target: Address, expected: tuple[bytes, ...]) -> ssl.SSLSocket:
    """Try each IP address until one has an expected certificate. Raises NotConnected, OSError."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE  # the handshake still proves that the node has the key
    ips = await hosts.resolve(target.host)
    plain = await hosts.connect(target, ips)
    while True:
        with plain, ExitStack() as undo:
            tried = plain.getpeername()[0]
            sock = undo.enter_context(streams.wrap_tls(plain, context))
            await streams.handshake(sock)
            if fingerprint(sock.getpeercert(binary_form=True) or b"").startswith(expected):
                undo.pop_all()
                return sock
        ips.remove(tried if tried in ips else ips[0])
        try:
            plain = await hosts.connect(target, ips)
        except NotConnected:
            raise WrongCertificate(NOT_LISTED) from None


async def _send(sock: ssl.SSLSocket, data: bytes) -> None:
    await streams.send(sock, len(data).to_bytes(4) + data)


async def _receive(sock: ssl.SSLSocket, limit: int) -> bytes:
    size = int.from_bytes(await streams.receive(sock, 4))
    if size > limit:
        raise OSError(f"its message is larger than {limit} bytes")
    return await streams.receive(sock, size)

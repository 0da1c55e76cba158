"""Async I/O on non-blocking sockets, with or without TLS. `explain` translates their OSErrors.

trio's SSLStream would need a task switch for each message, so a connection is an `ssl.SSLSocket`,
which link.py can use from callbacks.
"""

from __future__ import annotations

import errno
import socket
import ssl
import struct
from collections.abc import Callable
from contextlib import suppress
from typing import TypeVar

import trio

from raftd.transport.errors import NotConnected, Rejected, WrongCertificate
from raftd.transport.hosts import reason_of

T = TypeVar("T")

_UNKNOWN_ISSUER = {18, 19, 20, 21, 30}
"""OpenSSL's X509_V_ERR_ codes for a certificate whose issuer is unknown."""
_TCP_THIN_LINEAR_TIMEOUTS = 16
"""While fewer than four packets are in flight, the first six retransmissions do not back off (the
kernel's networking/tcp-thin.rst). A quiet connection then recovers sooner from a short outage."""


def wrap_tls(sock: socket.socket, context: ssl.SSLContext) -> ssl.SSLSocket:
    """Wrap a TCP connection in TLS, and take ownership of it. Call `handshake` next."""
    sock.setblocking(False)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 60)  # the default is two hours
    with suppress(OSError):  # a sandbox may not support it
        sock.setsockopt(socket.IPPROTO_TCP, _TCP_THIN_LINEAR_TIMEOUTS, 1)
    sock.getpeername()  # fails after a reset, where `wrap_socket` would leave its socket open
    is_server = context.protocol == ssl.PROTOCOL_TLS_SERVER
    return context.wrap_socket(sock, server_side=is_server, do_handshake_on_connect=False)


def discard_unsent(sock: socket.socket) -> None:
    """Make `close` reset the connection. The kernel would otherwise keep sending its data."""
    with suppress(OSError):
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))


async def handshake(sock: ssl.SSLSocket) -> None:
    await _when_ready(sock, sock.do_handshake)


async def receive_some(sock: socket.socket, limit: int) -> bytes:
    """Receive up to `limit` bytes. Return b"" at the end of the stream."""
    return await _when_ready(sock, lambda: sock.recv(limit))


async def receive(sock: socket.socket, count: int) -> bytes:
    data = bytearray()
    while len(data) < count:
        more = await receive_some(sock, count - len(data))
        if not more:
            raise ConnectionResetError(errno.ECONNRESET, "closed")
        data += more
    return bytes(data)


async def send(sock: socket.socket, data: bytes | memoryview) -> None:
    while data := send_now(sock, data):
        await trio.lowlevel.wait_writable(sock)


def send_now(sock: socket.socket, data: bytes | memoryview) -> memoryview:
    """Send without blocking, and return the unsent rest. With TLS, exactly that must come next."""
    rest = memoryview(data)
    try:
        while rest:
            rest = rest[sock.send(rest) :]
    except (BlockingIOError, ssl.SSLWantWriteError):
        pass
    return rest


async def _when_ready(sock: socket.socket, attempt: Callable[[], T]) -> T:
    await trio.lowlevel.checkpoint()
    while True:
        try:
            return attempt()
        except (BlockingIOError, ssl.SSLWantReadError):
            wait = trio.lowlevel.wait_readable
        except ssl.SSLWantWriteError:
            wait = trio.lowlevel.wait_writable
        await wait(sock)


def explain(error: OSError, unknown: str = "") -> NotConnected:
    """Translate a handshake failure. `unknown` is the reason to give for an unknown issuer."""
    if isinstance(error, ssl.SSLCertVerificationError):
        is_unknown = error.verify_code in _UNKNOWN_ISSUER
        return WrongCertificate(unknown if is_unknown else error.verify_message.rstrip("."))
    if isinstance(error, ConnectionError | ssl.SSLEOFError | ssl.SSLZeroReturnError):
        return NotConnected("it closed the connection")
    if not isinstance(error, ssl.SSLError):
        return NotConnected(reason_of(error))
    reason, _, alert = str(error.reason).partition("ALERT_")
    why = alert.replace("_", " ").lower()
    if "certificate" in why or why in {"unknown ca", "access denied", "decrypt error"}:
        return Rejected(why)
    if alert:
        return NotConnected(f"it refused the TLS handshake ({why})")
    return NotConnected(f"it does not use TLS ({reason})")

"""`running_nodes` finds out which of some future or former members have a node at their address.

It needs no credentials, and has no effect on those nodes. With TLS, a node is recognized by the
name in its certificate, which cannot be verified. Without TLS, it is recognized only by nng's
greeting. The result must therefore never grant any access.
"""

from __future__ import annotations

import socket
import ssl
from collections.abc import Mapping
from contextlib import suppress

import trio

from raftd.config import x509
from raftd.transport import hosts, streams
from raftd.transport.errors import NotConnected
from raftd.transport.link import REP_GREETING, REQ_GREETING
from raftd.wire import address

TIMEOUT_S = 3.0


async def running_nodes(addresses: Mapping[str, str]) -> set[str]:
    """Return each name at whose address a node responds that may have that name."""
    running: set[str] = set()

    async def probe(name: str) -> None:
        with suppress(NotConnected, OSError, ValueError, address.AddressError):
            target = address.parse(addresses[name])
            if target.is_encrypted:
                is_running = await _presented_name(target) == name
            else:
                is_running = await _greets(target)
            if is_running:
                running.add(name)

    with trio.move_on_after(TIMEOUT_S):
        async with trio.open_nursery() as nursery:
            for name in addresses:
                nursery.start_soon(probe, name)
    return running


async def _greets(target: address.Address) -> bool:
    with await _connect(target) as sock:
        await streams.send(sock, REQ_GREETING)
        return await streams.receive(sock, len(REP_GREETING)) == REP_GREETING


async def _connect(target: address.Address) -> socket.socket:
    if not target.path:
        return await hosts.connect(target, await hosts.resolve(target.host))
    with trio.socket.socket(socket.AF_UNIX) as local:
        await local.connect(target.path)
        connected = socket.socket(fileno=local.detach())
    connected.setblocking(False)
    return connected


async def _presented_name(target: address.Address) -> str:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    with await _connect(target) as plain, streams.wrap_tls(plain, context) as sock:
        await streams.handshake(sock)
        certificate = sock.getpeercert(binary_form=True) or b""
    return x509.certificate(certificate).title

"""`running_nodes` finds out which of some future members already have a node at their address.

Such a node belongs to another cluster, or is an earlier member. It is recognized by the name in its
certificate, which cannot be verified. The result must therefore never grant any access.
"""

from __future__ import annotations

import ssl
from collections.abc import Mapping
from contextlib import suppress

import trio

from raftd.config import x509
from raftd.transport import hosts, streams
from raftd.transport.errors import NotConnected
from raftd.wire import address

TIMEOUT_S = 3.0


async def running_nodes(addresses: Mapping[str, str]) -> set[str]:
    """Return each name at whose address a server presents a certificate for that name."""
    running: set[str] = set()

    async def probe(name: str) -> None:
        with suppress(NotConnected, OSError, ValueError, address.AddressError):
            if await _presented_name(address.parse(addresses[name])) == name:
                running.add(name)

    with trio.move_on_after(TIMEOUT_S):
        async with trio.open_nursery() as nursery:
            for name in addresses:
                nursery.start_soon(probe, name)
    return running


async def _presented_name(target: address.Address) -> str:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    ips = await hosts.resolve(target.host)
    with await hosts.connect(target, ips) as plain, streams.wrap_tls(plain, context) as sock:
        await streams.handshake(sock)
        certificate = sock.getpeercert(binary_form=True) or b""
    return x509.certificate(certificate).title

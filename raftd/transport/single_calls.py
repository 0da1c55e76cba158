"""`SingleCalls`: sends one request to any address, on a connection that is opened only for it."""

from __future__ import annotations

import socket
from collections.abc import Callable
from contextlib import closing

import trio

from raftd.scheduler.scheduler import Scheduler
from raftd.transport.errors import NotConnected
from raftd.transport.hosts import ResolvedHost, reason_of
from raftd.transport.peer import Peer
from raftd.transport.spares import reachable_address
from raftd.wire.address import AddressError, parse


class SingleCalls:
    """`connect` creates a connection from a member's name, a URL and the host to dial."""

    def __init__(
        self, scheduler: Scheduler, connect: Callable[[str, str, ResolvedHost], Peer]
    ) -> None:
        self._scheduler = scheduler
        self._connect = connect
        self._hosts: dict[str, ResolvedHost] = {}
        """By URL. Lookups outlive a call, so that a slow name server occupies only one thread."""

    async def call(self, name: str, url: str, request: bytes, timeout: float) -> bytes:
        """Return the response of the member `name` at `url`. Raises Unreachable, after half of the
        timeout if nothing accepts a connection."""
        deadline = trio.current_time() + timeout
        host = await self._reachable(url, timeout / 2)
        with closing(self._connect(name, url, host)) as peer:
            peer.queues_requests = True
            return await peer.call(request, deadline - trio.current_time())

    async def _reachable(self, url: str, timeout: float) -> ResolvedHost:
        """Return a host that accepts connections. Raises NotConnected."""
        if url not in self._hosts:
            try:
                self._hosts[url] = ResolvedHost(self._scheduler, parse(url))
            except AddressError as error:
                raise NotConnected(str(error)) from None
        host = self._hosts[url]
        with trio.move_on_after(timeout):
            try:
                if host.address.path:
                    with trio.socket.socket(socket.AF_UNIX) as local:
                        await local.connect(host.address.path)
                    return host
                return ResolvedHost(self._scheduler, await reachable_address(host))
            except OSError as error:
                raise NotConnected(reason_of(error)) from None
        raise NotConnected(host.timeout_reason)

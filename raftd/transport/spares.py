"""`SpareConnections`: temporary connections that work as soon as a network outage is over.

TCP doubles its retransmission timeout, so a connection can stay silent for twice as long as the
outage. A lost SYN is repeated only after a second. The caller of `open` therefore starts many
overlapping attempts. Each is only a TCP probe, and the first success opens an ordinary `Peer`.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial

import msgspec
import trio

from raftd.scheduler.scheduler import Scheduler, Timer
from raftd.transport.dialers import greet_plain
from raftd.transport.errors import NotConnected
from raftd.transport.hosts import ResolvedHost
from raftd.transport.peer import Peer
from raftd.wire.address import Address

PROBE_TIMEOUT = 0.5
"""Seconds that one attempt keeps its socket."""
LIFETIME = 6.0
"""Seconds until a spare is closed. By then, the regular connection has normally recovered."""


class SpareConnections:
    """At most one spare connection to each peer. `connect` creates it."""

    def __init__(self, scheduler: Scheduler, connect: Callable[[str, ResolvedHost], Peer]) -> None:
        self._scheduler = scheduler
        self._connect = connect
        self.peers: dict[str, Peer] = {}
        self._opened: dict[str, tuple[float, Timer]] = {}
        """When each spare was opened, and the timer that closes it."""

    async def open(self, name: str, regular: Peer, max_age: float) -> bool:
        """Make one attempt, and return whether it has opened a new spare. An existing spare is
        replaced after `max_age` seconds, because another outage may have silenced it too."""

        def is_needed() -> bool:
            is_new = name in self.peers and trio.current_time() < self._opened[name][0] + max_age
            return not (is_new or regular.is_closed)

        address = None
        if regular.dialer is not None and not regular.dialer.host.address.path and is_needed():
            with trio.move_on_after(PROBE_TIMEOUT), suppress(NotConnected, OSError):
                address = await reachable_address(regular.dialer.host)
        if address is None or not is_needed():
            return False
        self.close(name)
        self.peers[name] = self._connect(name, ResolvedHost(self._scheduler, address))
        self.peers[name].queues_requests = True
        now = trio.current_time()
        self._opened[name] = now, self._scheduler.at(now + LIFETIME, partial(self.close, name))
        return True

    def close(self, name: str) -> None:
        if name in self.peers:
            self._opened.pop(name)[1].cancel()
            self.peers.pop(name).close()


async def reachable_address(host: ResolvedHost) -> Address:
    """Return the address with an IP that is reachable now. Raises NotConnected, OSError."""
    with await host.connect(rotate=False) as sock:
        if not host.address.is_encrypted:
            await greet_plain(sock)
        return msgspec.structs.replace(host.address, host=sock.getpeername()[0])

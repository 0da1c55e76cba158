"""`ResolvedHost`: finds the IP addresses of a node, and opens a TCP connection to one of them.

A name is resolved in a thread, and the lookup outlives the attempt that started it, so even a very
slow name server works. Its last response stays in use until there is a new one.
"""

from __future__ import annotations

import encodings.idna  # noqa: F401 - socket and ssl would load it late, perhaps after an upgrade
import ipaddress
import math
import os
import socket
from collections.abc import Mapping, Sequence
from contextlib import suppress

import trio

from raftd.scheduler.future import Future
from raftd.scheduler.scheduler import Scheduler
from raftd.transport import troubles
from raftd.transport.errors import ConnectionRefused, NotConnected
from raftd.wire.address import Address

CONNECT_TIMEOUT = 5.0
"""Seconds to connect to one IP address."""
ATTEMPT_DELAY = 0.25
"""Seconds until the next address is tried as well (RFC 8305, section 5)."""
REPEAT_INTERVAL = 0.25
"""Seconds between the additional attempts to connect to an address that does not respond. TCP
repeats a lost SYN only after one or more seconds, which would prolong each network outage."""
LOOKUP_INTERVAL = 1.0
"""The minimum time between two lookups of a name, in seconds."""
TIMED_OUT = "connection timed out"


class ResolvedHost:
    def __init__(self, scheduler: Scheduler, address: Address) -> None:
        self.address = address
        self._scheduler = scheduler
        self._ips = [] if address.is_name else [address.host]
        self._lookup: Future[None] = Future.done(None)
        self._resolved_at = -math.inf
        self._first = 0
        self.unresolved = troubles.unresolved(address.host)
        """The reason to report while no IP address is known."""

    @property
    def timeout_reason(self) -> str:
        """The reason to report for a connection attempt that hangs."""
        return TIMED_OUT if self._ips else self.unresolved

    def lacks(self, ip: str) -> bool:
        """Return whether the host's addresses are known, and `ip` is not one of them."""
        return bool(self._ips) and ip not in self._ips

    async def ips(self) -> list[str]:
        """Return the known IP addresses. Wait for the name server only if there are none."""
        is_due = self._lookup.is_done and trio.current_time() >= self._resolved_at + LOOKUP_INTERVAL
        if is_due and self.address.is_name:
            self._lookup = self._scheduler.in_task(self._look_up)
        if not self._ips:
            await self._lookup
        return self._ips

    async def connect(self, *, rotate: bool = True) -> socket.socket:
        """Open a TCP connection. Raises NotConnected.

        Another program may be listening on one of the addresses, so the next attempt starts with
        another address, unless `confirm` is called or `rotate` is false.
        """
        ips = await self.ips()
        if not ips:
            raise NotConnected(self.unresolved)
        first = self._first % len(ips)
        self._first += rotate
        return await connect(self.address, ips[first:] + ips[:first])

    def confirm(self) -> None:
        """Record that the last connection reached the right node."""
        self._first -= 1

    async def _look_up(self) -> None:
        try:
            self._ips = await resolve(self.address.host)
        except NotConnected as error:
            self.unresolved = str(error)
        self._resolved_at = trio.current_time()


async def resolve(host: str) -> list[str]:
    """Resolve `host` to at least one IP address, in order of preference. Raises NotConnected."""
    try:
        found = await trio.socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except OSError as error:
        raise NotConnected(troubles.unresolved(host, str(error.strerror))) from None
    ips = dict.fromkeys(ipaddress.ip_address(each[4][0]) for each in found)
    usable = [str(ip) for ip in ips if not (ip.version == 6 and ip.is_link_local)]
    if not usable:
        raise NotConnected(f"{host} has only link-local addresses, which are not supported")
    return usable


async def connect(address: Address, ips: Sequence[str]) -> socket.socket:
    """Open a non-blocking connection to the first of `ips` that accepts. Raises NotConnected."""
    connected: list[socket.socket] = []
    errors: dict[str, OSError] = {}

    async def open_socket(ip: str, timeout: float) -> None:
        with trio.move_on_after(timeout), trio.socket.socket(family_of(ip)) as sock:
            await sock.connect((ip, address.port))
            connected.append(socket.socket(fileno=sock.detach()))
            nursery.cancel_scope.cancel()

    async def attempt(ip: str, failed: trio.Event) -> None:
        try:
            await open_socket(ip, CONNECT_TIMEOUT)
        except OSError as error:
            errors[ip] = error
        failed.set()

    async def repeat(ip: str, failed: trio.Event) -> None:
        """Make short attempts beside the first one, which stays open in case the link is slow."""
        due = trio.current_time() + REPEAT_INTERVAL
        while True:
            with trio.move_on_at(due):
                await failed.wait()
            if failed.is_set():
                return
            due = trio.current_time() + REPEAT_INTERVAL
            with suppress(OSError):  # the first attempt reports the reason
                await open_socket(ip, REPEAT_INTERVAL)

    try:
        async with trio.open_nursery() as nursery:
            for ip in ips:
                failed = trio.Event()
                nursery.start_soon(attempt, ip, failed)
                nursery.start_soon(repeat, ip, failed)
                with trio.move_on_after(ATTEMPT_DELAY):
                    await failed.wait()
        if connected:
            connected[0].setblocking(False)
            return connected.pop(0)
    finally:
        for unused in connected:
            unused.close()
    raise _failure(address, ips, errors)


def _failure(address: Address, ips: Sequence[str], errors: Mapping[str, OSError]) -> NotConnected:
    """Combine the errors of the attempts. An IP address without an error has timed out."""
    reasons = []
    for ip in sorted(ips):
        reason = reason_of(errors[ip]) if ip in errors else TIMED_OUT
        reasons.append(f"{reason} ({ip})" if address.is_name else reason)
    if any(isinstance(error, ConnectionRefusedError) for error in errors.values()):
        return ConnectionRefused("; ".join(reasons))
    return NotConnected("; ".join(reasons))


async def probe(address: Address) -> None:
    """Connect like a new process, which remembers no IP address. Raises NotConnected."""
    ips = await resolve(address.host) if address.is_name else [address.host]
    (await connect(address, ips)).close()


def family_of(ip: str) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in ip else socket.AF_INET


def reason_of(error: OSError) -> str:
    return os.strerror(error.errno).lower() if error.errno else str(error)

"""`Listening`: chooses the IP addresses that a node listens on, and waits for missing ones.

A host name stands for all its addresses. But a host may know its own name only as 127.0.1.1
(hosts(5)), or not at all. With TLS the node then listens on every address. Without TLS that could
expose all data, so the node reports the cause instead.
"""

from __future__ import annotations

import errno
import logging
import socket
from collections.abc import Callable
from contextlib import suppress

import msgspec
import trio

from raftd.scheduler.pauses import growing_pauses
from raftd.scheduler.scheduler import Scheduler
from raftd.transport.errors import AddressInUse, CannotListen, NotConnected
from raftd.transport.hosts import ResolvedHost, family_of, reason_of, resolve
from raftd.wire.address import IPC, Address, AddressError, parse

log = logging.getLogger("raftd.transport")

RETRY_INTERVAL = 0.5
"""Seconds between two checks whether a missing address has appeared."""
RESOLVE_INTERVAL = 30.0
"""The most seconds between two checks whether a name has other addresses."""
RESOLVE_TIMEOUT = 1.0
"""Seconds that a starting node waits for the name server."""
_PLACEHOLDERS = {"127.0.0.1", "127.0.1.1", "::1"}
"""What /etc/hosts gives for the host's own name, in place of a real address."""

Stop = Callable[[], None]
Listen = Callable[[Address], tuple[Stop, int]]
"""Listens on an IP address. Returns a function to stop that, and the port. Raises CannotListen."""


class Listening:
    def __init__(self, scheduler: Scheduler, address: Address, listen: Listen) -> None:
        self.address = address
        """Port 0 is replaced by the port that was free."""
        self.problem: str | None = None
        """Why other hosts cannot connect."""
        self._host = ResolvedHost(scheduler, address)
        self._listen = listen
        self._listeners: dict[str, Stop] = {}
        self._known: list[str] = []

    @property
    def is_waiting(self) -> bool:
        return not self._listeners

    async def update(self) -> None:
        """Listen on the addresses that exist now. Raises CannotListen."""
        with trio.move_on_after(RESOLVE_TIMEOUT):
            self._known = await self._host.ips()
        wanted = _ips_to_bind(self.address, self._known)
        # A listener whose address is away for a while works again when it is back.
        for ip in self._listeners.keys() - wanted:
            self._listeners.pop(ip)()
        for ip in wanted:
            if ip not in self._listeners and _is_local(ip):
                one = msgspec.structs.replace(self.address, host=ip)
                self._listeners[ip], port = self._listen(one)
                self.address = msgspec.structs.replace(self.address, port=port)
        self._report(self._problem())

    async def maintain(self) -> None:
        """Repeat `update` for as long as that can change anything."""
        pauses = growing_pauses(RESOLVE_INTERVAL)
        while self.address.is_name or self.is_waiting:
            await trio.sleep(RETRY_INTERVAL if self.is_waiting else next(pauses))
            try:
                await self.update()
            except CannotListen as error:
                self._report(str(error))

    def close(self) -> None:
        while self._listeners:
            self._listeners.popitem()[1]()

    def _problem(self) -> str | None:
        if self.is_waiting:
            missing = f"this host does not have the address {' or '.join(sorted(self._known))}"
            why = missing if self._known else self._host.unresolved
            return f"cannot listen on {self.address} yet: {why}; if this persists, correct `listen`"
        if _is_public_name(self.address) and self._listeners.keys() <= _PLACEHOLDERS:
            return (
                f"no other host can connect: {self.address.host} resolves to the loopback address"
                f" {min(self._listeners)} on this host; correct /etc/hosts, or set `listen` to this"
                " host's IP address"
            )
        return None

    def _report(self, problem: str | None) -> None:
        if problem == self.problem:
            return
        self.problem = problem
        if problem is None:
            log.info("now listening on %s", self.address)
        else:
            log.warning("%s", problem)


async def check_listen(address: str) -> None:
    """Raises CannotListen unless a node could listen on this TCP address now."""
    where = listen_address(address)
    known = []
    with trio.move_on_after(RESOLVE_TIMEOUT), suppress(NotConnected):
        known = await resolve(where.host)
    local = [ip for ip in _ips_to_bind(where, known) if _is_local(ip)]
    if not local:
        raise CannotListen(f"cannot listen on {where}: this host has no such address")
    for ip in local:
        bind(msgspec.structs.replace(where, host=ip))[0].close()


def listen_address(url: str) -> Address:
    """Parse `url` like `parse`, but allow port 0. Raises CannotListen."""
    try:
        if url.endswith(":0") and not url.startswith(IPC):
            return msgspec.structs.replace(parse(f"{url}1"), port=0)
        return parse(url)
    except AddressError as error:
        raise CannotListen(f"cannot listen on {url}: {error}") from None


def bind(address: Address) -> tuple[socket.socket, int]:
    """Return a non-blocking listening socket, and its port. Raises CannotListen."""
    try:
        listener = socket.create_server(
            (address.host, address.port),
            family=family_of(address.host),
            backlog=socket.SOMAXCONN,
            dualstack_ipv6=":" in address.host and socket.has_dualstack_ipv6(),
        )
    except OSError as error:
        if error.errno == errno.EADDRINUSE:
            raise in_use(address) from error
        raise CannotListen(f"cannot listen on {address}: {reason_of(error)}") from error
    listener.setblocking(False)
    return listener, listener.getsockname()[1]


def in_use(address: Address) -> AddressInUse:
    return AddressInUse(
        f"cannot listen on {address}: the address is in use by another program; stop that program,"
        " or set another `listen` address"
    )


def _ips_to_bind(address: Address, known: list[str]) -> list[str]:
    """Return the IP addresses to listen on, given that `address` resolves to `known`."""
    if (
        address.is_encrypted
        and _is_public_name(address)
        and (_PLACEHOLDERS.intersection(known) or not any(map(_is_local, known)))
    ):
        return ["::" if _is_local("::") else "0.0.0.0"]  # noqa: S104
    return known


def _is_public_name(address: Address) -> bool:
    return address.is_name and not address.is_loopback


def _is_local(ip: str) -> bool:
    """Return False if this host lacks the address. Other errors surface when the node listens."""
    try:
        with socket.socket(family_of(ip)) as probe:
            probe.bind((ip, 0))
    except OSError as error:
        return error.errno not in {errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT}
    return True

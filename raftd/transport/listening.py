"""`Listening`: chooses the IP addresses that a node listens on, and waits for missing ones.

A host name stands for all its addresses. But a host may know its own name only as 127.0.1.1
(hosts(5)), or not at all. With TLS the node then listens on every address. Without TLS that could
expose all data, so the node reports the cause instead.

With a `fallback_delay`, a name without a local address first gets that many seconds to gain one.

The node starts even while an address is missing. Otherwise, a mistyped address would delay the
boot, and `raftctl status` could not report the cause.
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
_WAITING, _EXPOSED, _OTHER = "port-waiting", "port-exposed", "member-warning"
"""Finding codes. The first postpones restarts and reboots, so it is only for a limited wait."""

Stop = Callable[[], None]
Listen = Callable[[Address], tuple[Stop, int]]
"""Listens on an IP address. Returns a function to stop that, and the port. Raises CannotListen."""


class Listening:
    def __init__(
        self, scheduler: Scheduler, address: Address, listen: Listen, fallback_delay: float = 0
    ) -> None:
        self.address = address
        """Port 0 is replaced by the port that was free."""
        self.problem: str | None = None
        """Why other hosts cannot connect, or why a delayed fallback is in use."""
        self.code = _OTHER
        """The finding code for `problem`."""
        self._fallback_delay = fallback_delay
        self._fallback_at = trio.current_time() + fallback_delay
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
        wanted = self._wanted()
        # A listener whose address is away for a while works again when it is back.
        for ip in self._listeners.keys() - wanted:
            self._listeners.pop(ip)()
        for ip in wanted:
            if ip not in self._listeners and _is_local(ip):
                one = msgspec.structs.replace(self.address, host=ip)
                self._listeners[ip], port = self._listen(one)
                self.address = msgspec.structs.replace(self.address, port=port)
        self._report(self._problem())

    def _wanted(self) -> list[str]:
        """Return the IP addresses to listen on now, and update `code`."""
        known, now, delay = self._known, trio.current_time(), self._fallback_delay
        wanted = _ips_to_bind(self.address, known)
        is_delayed = delay > 0 and wanted != known and _PLACEHOLDERS.isdisjoint(known)
        # A host that has had the address is not behind NAT, so it needs no fallback.
        if is_delayed and self._listeners.keys().isdisjoint(known):
            self.code = _WAITING if now < self._fallback_at else _EXPOSED
        else:
            self.code, self._fallback_at = _OTHER, now + delay
        return known if is_delayed and self.code != _EXPOSED else wanted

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
        missing = f"this host does not have the address {' or '.join(sorted(self._known))}"
        why = missing if self._known else self._host.unresolved
        if self.is_waiting:
            return f"cannot listen on {self.address} yet: {why}; if this persists, correct `listen`"
        if self.code == _EXPOSED:
            return (
                f"{self.address} is open on all interfaces: {why}; set `listen` to a local address"
                " or 0.0.0.0, and put the name in `advertise`"
            )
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
        f"cannot listen on {address}: the address is in use by another program, which may be a"
        " running node; identify it with `ss -lnp`, or set another `listen` address"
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

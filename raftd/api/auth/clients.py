"""`Clients` changes, reads and follows the list of remote clients (client_list.py)."""

from __future__ import annotations

import ssl
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import NamedTuple

import msgspec
import trio
from msgspec.structs import replace

from raftd.api.auth import client_list, password_hash
from raftd.api.auth.client_list import CLIENTS, MAX_NAME, PORTS, Client, Port, clients_in, is_name
from raftd.api.auth.logins import Logins
from raftd.api.auth.publishing import POLL_INTERVAL, TIMEOUT, set_key
from raftd.api.base.access import DAEMON, PREFIX, Action, Caller, check
from raftd.api.base.rights import Rights
from raftd.api.kv.endpoints import Endpoints
from raftd.api.kv.store import Store
from raftd.config import port_tls, x509
from raftd.errors import CallFailed, Invalid, Refused
from raftd.node.node import Node
from raftd.scheduler.thread_limit import ThreadLimit
from raftd.state_machine.kv.commands import Compare, Put, Txn
from raftd.state_machine.kv.guards import entry_key
from raftd.state_machine.kv.queries import Item

MAX_CLIENT_BYTES = 32 << 10
PAUSE = 0.05
"""Seconds between polls of the list while entries are applied. A watch would slow every write."""
_CLIENTS_PER_PAUSE = 100
_RETRY_INTERVAL = 0.2
_RELOAD_TIMEOUT = 2.0
"""Seconds for which `authorities` waits for nodes that may just have started."""


class _AppliedList(NamedTuple):
    """The client list in this node's own state."""

    rows: dict[bytes, Item]
    is_current: bool
    """Whether the node has caught up since it started, and its last read has succeeded."""


class Clients:
    """Calls with a `caller` raise CallFailed. `peers_ca` is the file of the members' CA."""

    def __init__(
        self, node: Node, store: Store, endpoints: Endpoints, peers_ca: Path | None = None
    ) -> None:
        self._node = node
        self._store = store
        self._endpoints = endpoints
        self._hashing = ThreadLimit(node.core.scheduler, 1)
        self.peers_ca = peers_ca

    @cached_property
    def logins(self) -> Logins:
        """Created on first use, because only the etcd port needs logins."""
        return Logins(self._node, self._store)

    async def add(
        self,
        name: str,
        client: Client,
        password: str | None = None,
        *,
        if_changed: bool = False,
        caller: Caller,
        timeout: float,
    ) -> tuple[Client, Client | None, list[str]]:
        """Add a client, or replace its rights, and its certificates if `client` has any.

        A `password` replaces the current one, and "" removes it. In both cases, a `client` without
        rights keeps the existing rights. With `if_changed`, an unchanged password keeps its hash,
        and therefore its tokens. Returns the new entry, the previous entry, and warnings."""
        check(caller, Action.ADMINISTER)
        _validate_name(name)
        deadline = trio.current_time() + timeout
        key = entry_key(name)
        rows = await self._rows(CLIENTS, stale=False, timeout=timeout)
        others = _clients_in(rows)
        before = others.pop(name, None)
        wanted = client
        if before is not None and password is not None and client.rights() == Rights():
            client = replace(client, all=before.all, read=before.read, write=before.write)
        _validate(client)
        if client.certificates:
            self._refuse_taken(client, others)
        reusable_hash = before.password if before and if_changed else ""
        hashed = await self._hash(password, reusable_hash)
        client = _with_credentials(name, client, before, hashed)
        ports = await self.ports(stale=True, timeout=timeout)
        warnings = list(_warnings(name, client, ports))
        stored = rows.get(key)
        value = client.encode()
        revision = stored.modified if stored else 0
        # Rewriting an unchanged entry would fail the client's writes that are in progress.
        if stored is None or stored.value != value:
            # The new entry inherits from the one that was read. If that has changed since, the
            # write could restore credentials or rights that were just revoked.
            is_unchanged = Compare(key, "modified", "=", revision)
            txn = Txn((is_unchanged,), (Put(key, value),))
            left = max(0.0, deadline - trio.current_time())
            done = await self._store.txn(txn, caller=caller, timeout=left)
            if done.failed and if_changed:
                # A playbook runs the same command on all hosts at the same time, so start again.
                left = deadline - trio.current_time()
                if left > 0:
                    return await self.add(
                        name, wanted, password, if_changed=True, caller=caller, timeout=left
                    )
            if done.failed:
                raise Refused(f'the client "{name}" was modified concurrently; try again')
        await _wait_for_ports_to_reload(deadline)
        return client, before, warnings

    async def _hash(self, password: str | None, reusable: str) -> str | None:
        """Return the hash of a password. None (keep it) and "" (remove it) are returned as is."""
        if not password:
            return password
        return await self._hashing.in_thread(password_hash.make, password, reusable)

    def _refuse_taken(self, client: Client, others: dict[str, Client]) -> None:
        """Raise Refused if a certificate of `client` belongs to a member or to another client."""
        remedy = "generate a new one with `raftctl clients key`"
        owners: dict[bytes, str] = {}
        for name, member_keys in self._node.core.state.configuration.keys.items():
            owners |= dict.fromkeys(member_keys.certificates, name)
        for name, other in others.items():
            owners |= dict.fromkeys(other.certificates, name)
        for certificate in client.certificates:
            if certificate in owners:
                owner = owners[certificate]
                raise Refused(f'this certificate already belongs to "{owner}"; {remedy}')
        if port_tls.is_of_peers(client.certificates, self.peers_ca):
            raise Refused(f"this certificate was issued by the members' CA; {remedy}")

    async def remove(self, name: str, *, caller: Caller, timeout: float) -> bool:
        """Remove a client. Returns whether it existed."""
        check(caller, Action.ADMINISTER)
        deadline = trio.current_time() + timeout
        done = await self._store.delete(entry_key(name), caller=caller, timeout=timeout)
        await _wait_for_ports_to_reload(deadline)
        return done.existed

    async def listed(self, *, stale: bool, caller: Caller, timeout: float) -> dict[str, Client]:
        check(caller, Action.INSPECT)
        return _clients_in(await self._rows(CLIENTS, stale=stale, timeout=timeout))

    async def authorities(self, *, caller: Caller, timeout: float) -> dict[str, str]:
        """Return the CA (PEM) that signs each member's port certificate, or "" if there is none."""
        check(caller, Action.INSPECT)
        until = trio.current_time() + min(_RELOAD_TIMEOUT, timeout / 2)
        ports = await self.ports(stale=False, timeout=timeout)
        with trio.move_on_at(until):
            while None in ports.values():
                await trio.sleep(_RETRY_INTERVAL)
                ports = await self.ports(stale=True, timeout=timeout)
        return {name: port.authority if port else "" for name, port in ports.items()}

    async def ports(self, *, stale: bool, timeout: float) -> dict[str, Port | None]:
        """Return what each member has published about its etcd port, or None if nothing."""
        rows = await self._rows(PORTS, stale=stale, timeout=timeout)
        stored = client_list.ports_in(item.value for item in rows.values())
        members = await self._endpoints.members(caller=DAEMON, timeout=timeout)
        return {member.name: stored.get(member.id) if member.urls else None for member in members}

    async def _rows(self, prefix: bytes, *, stale: bool, timeout: float) -> dict[bytes, Item]:
        rows: dict[bytes, Item] = {}
        while True:
            page = await self._store.range(
                prefix, after=max(rows, default=None), stale=stale, caller=DAEMON, timeout=timeout
            )
            rows |= {item.key: item for item in page.items}
            if not page.more:
                return rows

    # ---- for this node's port

    async def follow(
        self,
        tell: Callable[[dict[str, Client], dict[str, int], bool], None],
        *,
        task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Call `tell` whenever the client list changes, until cancelled. This needs no quorum.

        `tell` receives the list that this node has applied, the revision of each entry, and whether
        the node has caught up since it started."""
        caught_up = trio.Event()
        told: _AppliedList | None = None
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._catch_up, caught_up)
            while True:
                seen = self._node.applied_index
                is_current = caught_up.is_set()
                try:
                    rows = await self._rows(CLIENTS, stale=True, timeout=TIMEOUT)
                except CallFailed:
                    rows = {} if told is None else told.rows
                    is_current = False
                applied = _AppliedList(rows, is_current)
                if applied != told:
                    clients = _clients_in(rows)
                    revisions = {name: rows[entry_key(name)].modified for name in clients}
                    tell(clients, revisions, is_current)
                if told is None:
                    task_status.started()
                told = applied
                await trio.sleep(PAUSE * max(1, len(rows) / _CLIENTS_PER_PAUSE))
                while is_current and self._node.applied_index == seen:
                    await self._node.core.progressed.park()

    async def _catch_up(self, done: trio.Event) -> None:
        while not done.is_set():
            try:
                await self._endpoints.probe(stale=False, caller=DAEMON, timeout=TIMEOUT)
                done.set()
            except CallFailed:
                await trio.sleep(_RETRY_INTERVAL)

    async def publish(self, port: Port) -> None:
        """Keep this node's key up to date, until cancelled."""
        key = PORTS + self._node.name.encode()
        is_routine = False
        while True:
            with suppress(CallFailed):
                await set_key(self._store, key, msgspec.json.encode(port), stale=is_routine)
                is_routine = True
            await trio.sleep(POLL_INTERVAL if is_routine else _RETRY_INTERVAL)


def _clients_in(rows: dict[bytes, Item]) -> dict[str, Client]:
    return clients_in((key, item.value) for key, item in rows.items())


async def _wait_for_ports_to_reload(deadline: float) -> None:
    """Wait briefly, so that a script's next command sees the change on every up-to-date node."""
    await trio.sleep_until(min(deadline, trio.current_time() + 3 * PAUSE))


def certificates_in(pem: str) -> tuple[bytes, ...]:
    """Return the client certificates (DER) in `pem`, without their CAs. Raises Invalid."""
    if len(pem) > MAX_CLIENT_BYTES:
        raise Invalid(f"a client's certificates must not exceed {MAX_CLIENT_BYTES} bytes")
    try:
        parsed = {der: x509.certificate(der) for der in x509.blocks(pem, "CERTIFICATE")}
        issuers = {fields.issuer for fields in parsed.values() if fields.issuer != fields.subject}
        own = tuple(der for der, fields in parsed.items() if fields.subject not in issuers)
        # OpenSSL must accept each certificate. It rejects the empty one that stands for none.
        for der in own or (b"",):
            ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_verify_locations(cadata=der)
    except (ssl.SSLError, ValueError):
        raise Invalid(
            "the certificate is invalid; generate one with `raftctl clients key`"
        ) from None
    return own


def _with_credentials(
    name: str, wanted: Client, before: Client | None, hashed: str | None
) -> Client:
    """Return `wanted` with the existing credentials that it does not replace. A client never gains
    a credential implicitly. `hashed` is None to keep the password. Raises Invalid, Refused."""
    if wanted.common_name and wanted.certificates:
        raise Invalid("a client is identified by its certificates or by its common name, not both")
    old = before or Client()
    password = old.password if hashed is None else hashed
    certificates = () if wanted.common_name else wanted.certificates or old.certificates
    had_name = before is not None and before.is_known_by_common_name
    has_name = not certificates and (wanted.common_name or had_name)
    if old.password and not (password or certificates or has_name):
        raise Refused(
            f'the password is the only credential of "{name}"; give the client a certificate or'
            " --common-name, or remove the client"
        )
    common_name = has_name and bool(password)
    return replace(wanted, certificates=certificates, password=password, common_name=common_name)


def _validate_name(name: str) -> None:
    if not is_name(name):
        raise Invalid(
            f"a client name must have 1 to {MAX_NAME} printable characters, and must not be"
            ' "unnamed", "(imported)" or "plaintext@..."'
        )


def _validate(client: Client) -> None:
    if client.all == bool(client.read or client.write):
        raise Invalid("a client needs either prefixes to read or write, or all permissions")
    if any(each.startswith(PREFIX) for each in (*client.read, *client.write)):
        raise Invalid(f'remote clients cannot access keys under "{PREFIX.decode()}"')
    if len(client.encode()) > MAX_CLIENT_BYTES:
        raise Invalid(
            f"a client's certificates and prefixes must not exceed {MAX_CLIENT_BYTES} bytes"
        )


def _warnings(name: str, client: Client, ports: dict[str, Port | None]) -> Iterator[str]:
    for member, port in ports.items():
        if port is not None and port.plaintext:
            yield (
                f"{member} serves plaintext at {', '.join(port.plaintext)}: anyone who can connect"
                " has all permissions without a certificate; remove the URL from listen in [etcd]"
            )
    known = [port for port in ports.values() if port is not None]
    has_ca = client.is_known_by_common_name and any(port.has_ca_file for port in known)
    if client.certificates or has_ca:
        return
    if not client.password:
        yield (
            f'"{name}" cannot connect yet: specify its certificate file or --password, or set'
            " ca_file in [etcd] to your own CA"
        )
    elif all(port.needs_certificate for port in known):
        yield (
            f'"{name}" cannot connect without a certificate yet: set allow_no_certificate = true in'
            " [etcd]"
        )

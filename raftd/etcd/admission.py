"""`Admission` decides who may connect to the etcd port, and maps each connection to a `Caller`.

A call keeps the rights with which it began. When a client's rights or certificate change, its
connections are therefore closed, which ends its watches and keep-alives. callers.py adds logins.

This node may learn of such a change late. Each `Caller` therefore carries the revision of its entry
in the client list, which the leader checks for writes and keep-alives.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Iterator
from functools import lru_cache
from pathlib import Path

import msgspec
import trio

from raftd.api.api import Api
from raftd.api.auth import client_list
from raftd.api.auth.logins import Login
from raftd.api.base.access import Caller
from raftd.api.base.rights import Rights
from raftd.config import lifetimes, port_tls
from raftd.config.etcd import Etcd
from raftd.findings import Fact
from raftd.http.client_tls import ClientTls
from raftd.http.connection import Client
from raftd.http.listener import Listener
from raftd.http.own_certificate import FAILURES, OwnCertificate, hosts_for
from raftd.scheduler.pauses import growing_pauses

log = logging.getLogger("raftd.etcd")

POLL_INTERVAL = 30.0
"""The most seconds between checks of the certificate's age and the host's addresses."""
_UNLISTED = client_list.Client()


class _List:
    """The client list as this node has applied it, with lookup tables for the port."""

    def __init__(
        self, clients: dict[str, client_list.Client], revisions: dict[str, int], *, is_current: bool
    ) -> None:
        self.clients = clients
        self.revisions = revisions
        """The revision of each client's entry, by client name."""
        self.is_current = is_current
        """Whether this node has caught up since it started. If not, the list may be outdated."""
        self.names = {der: name for name, each in clients.items() for der in each.certificates}
        """Client names by listed certificate (DER)."""
        self.stamps = {name: each.stamp for name, each in clients.items() if each.password}
        """For each client with a password, a digest that changes whenever the password is set."""
        self.rights = {name: each.rights() for name, each in clients.items()}
        self.lifetimes = [
            lifetime
            for name, each in clients.items()
            for lifetime in lifetimes.of_client(name, each.certificates)
        ]

    def entry(self, client: Client) -> client_list.Client:
        """Return the entry that the connection's certificate matches, or _UNLISTED.

        A matching name is enough only if the entry is known by its common name. Otherwise the
        certificate itself must be listed, so an entry with only a password never matches."""
        found = self.clients.get(client.name, _UNLISTED)
        is_own = found.is_known_by_common_name or client.certificate in found.certificates
        return found if is_own else _UNLISTED

    def standing(self, client: Client) -> object:
        """Return the client's listed name and rights. A change to either disconnects it."""
        return self.names.get(client.certificate), self.entry(client).rights()


class Admission:
    def __init__(self, api: Api, listener: Listener, settings: Etcd, data_dir: Path) -> None:
        """Read the port's TLS files. Raises CredentialsError."""
        self._api = api
        self._listener = listener
        self._in_thread = listener.scheduler.in_thread
        self._settings = settings
        plaintext = tuple(str(url) for url in settings.listen if not url.is_encrypted)
        self._anonymous_urls = () if settings.plaintext_needs_login else plaintext
        self._data_dir = data_dir
        self._files = port_tls.read(settings, api.clients.peers_ca)
        self._own: OwnCertificate | None = None
        """The self-issued server certificate, if the port uses TLS and has no `cert_file`."""
        self._list = _List({}, {}, is_current=False)
        self._tls: ClientTls | None = None
        """Cached TLS configuration for new connections. None makes `_current` rebuild it."""
        self.caller_of = lru_cache(maxsize=256)(self._caller_of)
        self.caller_named = lru_cache(maxsize=256)(self._caller_named)
        self.on_change: Callable[[], object] = bool
        """Called after the client list has changed."""

    def requires_login(self, client: Client) -> bool:
        if client.is_encrypted:
            return not client.certificate
        return self._settings.plaintext_needs_login

    def has_rights(self, client: Client) -> bool:
        """Return whether the connection has any rights without a login."""
        if self.requires_login(client):
            return False
        return not client.is_encrypted or self._list.entry(client) is not _UNLISTED

    @property
    def has_passwords(self) -> bool:
        return bool(self._list.stamps)

    def has_password(self, name: str) -> bool:
        return name in self._list.stamps

    def accepts(self, login: Login) -> bool:
        return self._list.stamps.get(login.client) == login.stamp

    def rights_of(self, name: str) -> Rights | None:
        return self._list.rights[name]

    def _caller_named(self, name: str, host: str) -> Caller:
        rights = self._list.clients[name].rights(is_current=self._list.is_current)
        return Caller.remote(name, hash(host), rights, self._list.revisions[name])

    def _caller_of(self, client: Client) -> Caller:
        if self.requires_login(client):
            return Caller.remote(client_list.UNNAMED, hash(client.host), Rights())
        if not client.is_encrypted:
            return Caller.remote(client_list.PLAINTEXT + client.host, hash(client.host))
        entry = self._list.entry(client)
        if entry is _UNLISTED and self._list.is_current and not self.has_password(client.name):
            message = 'client "%s" at %s has no permissions; run `raftctl clients add`'
            log.warning(message, client.name, client.host)
        rights = entry.rights(is_current=self._list.is_current)
        revision = self._list.revisions.get(client.name, 0)
        return Caller.remote(client.name, hash(client.host), rights, revision)

    async def start(self, nursery: trio.Nursery) -> None:
        """Start the background tasks, and return when the port can open.

        Raises CredentialsError, StorageError."""
        settings = self._settings
        member = self._api.endpoints.id
        if settings.is_encrypted and settings.cert_file is None:
            self._own = own = await self._in_thread(OwnCertificate, self._data_dir, member)
            await self._renew(own)
            nursery.start_soon(self._keep_renewed, own)
        await nursery.start(self._api.clients.follow, self._use_list)
        if settings.is_encrypted:
            self._listener.use(self._current)
            self._log_warning()
        self._api.health.add_source(self._facts)
        plaintext = any(not url.is_encrypted for url in settings.listen)
        authority = self._own.authority if self._own else ""
        port = client_list.Port(
            member,
            authority,
            self._anonymous_urls,
            has_ca_file=bool(self._files.authority),
            needs_certificate=not (plaintext or settings.allow_no_certificate),
        )
        nursery.start_soon(self._api.clients.publish, port)

    async def reload(self) -> None:
        """Reload the TLS files. If `ca_file` has changed, disconnect all TLS clients.

        Raises CredentialsError, in which case nothing changes."""
        files = await self._in_thread(port_tls.read, self._settings, self._api.clients.peers_ca)
        before, self._files = self._files, files
        self._tls = None
        if self._files.authority != before.authority:
            self._listener.disconnect(lambda client: client.is_encrypted)
        self._log_warning()

    def _facts(self) -> Iterator[Fact]:
        if self._settings.is_encrypted and (cause := self._warning()):
            used = (*port_tls.lifetimes_of(self._settings, self._files), *self._other_lifetimes())
            yield Fact("certificate", cause, never_muted=lifetimes.any_failed(used, time.time()))
        if cause := self._unprotected(self._list):
            yield Fact("port-unprotected", cause)

    def _other_lifetimes(self) -> list[lifetimes.Lifetime]:
        """Return the lifetimes of the certificates that are in none of the configured files."""
        others = self._list.lifetimes
        if self._own is not None:
            remedy = "check the node's log to see why it cannot renew the certificate"
            others = [*others, *lifetimes.of_chain("the etcd port", self._own.pair[0], remedy)]
        return others

    def _warning(self) -> str | None:
        others = self._other_lifetimes()
        return lifetimes.summary(
            port_tls.warnings(self._settings, self._files, others, time.time())
        )

    def _log_warning(self) -> None:
        if (warning := self._warning()) is not None:
            log.warning("%s", warning)

    def _unprotected(self, listed: _List) -> str | None:
        """Return a warning if restricted clients could bypass their permissions."""
        if not self._anonymous_urls or all(each.all for each in listed.clients.values()):
            return None
        return (
            f"anyone who can connect to {', '.join(self._anonymous_urls)} can bypass the clients'"
            " permissions; in [etcd], set plaintext_needs_login = true or use only https://"
        )

    def _use_list(
        self, clients: dict[str, client_list.Client], revisions: dict[str, int], is_current: bool
    ) -> None:
        old = self._list
        new = _List(clients, revisions, is_current=is_current)
        self._list = new
        self._tls = None
        if (warning := self._unprotected(new)) and not self._unprotected(old):
            log.warning("%s", warning)
        self.caller_of.cache_clear()
        self.caller_named.cache_clear()
        self.on_change()
        self._listener.disconnect(
            lambda client: bool(client.certificate) and old.standing(client) != new.standing(client)
        )

    def _current(self) -> ClientTls:
        if self._tls is None:
            files = self._files
            if self._own is not None:
                certificate, key = self._own.pair
                files = msgspec.structs.replace(files, certificate=certificate, key=key)
            self._tls = ClientTls(
                files, self._list.names, optional=self._settings.allow_no_certificate
            )
        return self._tls

    async def _renew(self, own: OwnCertificate) -> None:
        urls = self._settings.listen + self._settings.advertise
        peer = self._api.endpoints.address
        if await self._in_thread(lambda: own.renew(hosts_for(urls, peer), time.time())):
            self._tls = None

    async def _keep_renewed(self, own: OwnCertificate) -> None:
        for pause in growing_pauses(POLL_INTERVAL):
            await trio.sleep(pause)
            try:
                await self._renew(own)
            except FAILURES as error:
                log.warning("cannot renew the certificate of the etcd port: %s", error)
                await trio.sleep(20 * POLL_INTERVAL)

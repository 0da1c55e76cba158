"""Who may connect to the etcd port, and as which `Caller`: `Admission`.

A call keeps the rights with which it began. So when a client's rights or certificate change, its
connections are closed, and with them its watches and keep-alives.
"""

from __future__ import annotations

import logging
import time
from functools import lru_cache
from pathlib import Path

import msgspec
import trio

from raftd.api import client_list
from raftd.api.access import Caller
from raftd.api.api import Api
from raftd.config import port_tls
from raftd.config.etcd import Etcd
from raftd.http.client_tls import ClientTls
from raftd.http.connection import Client
from raftd.http.listener import Listener
from raftd.http.own_certificate import FAILURES, OwnCertificate, hosts_for

log = logging.getLogger("raftd.etcd")

LOOK_INTERVAL = 30.0
"""Seconds between two looks at the certificate's age and the host's addresses."""
_UNLISTED = client_list.Client()


class _List:
    def __init__(self, clients: dict[str, client_list.Client], *, is_current: bool) -> None:
        self.clients = clients
        self.is_current = is_current
        self.names = {der: name for name, each in clients.items() for der in each.certificates}

    def entry(self, client: Client) -> client_list.Client:
        """For a name that is listed with certificates, no other one counts."""
        found = self.clients.get(client.name, _UNLISTED)
        is_other = found.certificates and client.certificate not in found.certificates
        return _UNLISTED if is_other else found

    def standing(self, client: Client) -> object:
        return self.names.get(client.certificate), self.entry(client).rights()


class Admission:
    def __init__(self, api: Api, listener: Listener, settings: Etcd, data_dir: Path) -> None:
        """Raises CredentialsError."""
        self._api = api
        self._listener = listener
        self._in_thread = listener.scheduler.in_thread
        self._settings = settings
        self._data_dir = data_dir
        self._files = port_tls.read(settings, api.clients.peers_ca)
        self._own: OwnCertificate | None = None
        self._list = _List({}, is_current=False)
        self._tls: ClientTls | None = None
        self.caller_of = lru_cache(maxsize=256)(self._caller_of)

    def _caller_of(self, client: Client) -> Caller:
        if not client.is_encrypted:
            return Caller.remote(client_list.PLAINTEXT + client.host, hash(client.host))
        entry = self._list.entry(client)
        if entry is _UNLISTED and self._list.is_current:
            sentence = 'the client "%s" at %s has no rights; list it with `raftctl clients add`'
            log.warning(sentence, client.name, client.host)
        rights = entry.rights(is_current=self._list.is_current)
        return Caller.remote(client.name, hash(client.host), rights)

    async def start(self, nursery: trio.Nursery) -> None:
        """Returns when the port can open. Raises CredentialsError, StorageError."""
        settings, member = self._settings, self._api.endpoints.id
        if settings.is_encrypted and settings.cert_file is None:
            self._own = own = await self._in_thread(OwnCertificate, self._data_dir, member)
            await self._renew(own)
            nursery.start_soon(self._keep_renewed, own)
        if settings.is_encrypted:
            await nursery.start(self._api.clients.follow, self._use_list)
            self._listener.use(self._current)
        plaintext = tuple(str(url) for url in settings.listen if not url.is_encrypted)
        authority = self._own.authority if self._own else ""
        port = client_list.Port(member, authority, plaintext, bool(self._files.authority))
        nursery.start_soon(self._api.clients.publish, port)

    def reload(self) -> None:
        """Read the files again. If `ca_file` has changed, clients have to connect again. Raises
        CredentialsError, and then changes nothing."""
        before, self._files = self._files, port_tls.read(self._settings, self._api.clients.peers_ca)
        self._tls = None
        if self._files.authority != before.authority:
            self._listener.disconnect(lambda client: client.is_encrypted)

    def _use_list(self, clients: dict[str, client_list.Client], is_current: bool) -> None:
        old, new = self._list, _List(clients, is_current=is_current)
        self._list, self._tls = new, None
        self.caller_of.cache_clear()
        self._listener.disconnect(
            lambda client: bool(client.certificate) and old.standing(client) != new.standing(client)
        )

    def _current(self) -> ClientTls:
        if self._tls is None:
            files = self._files
            if self._own is not None:
                certificate, key = self._own.pair
                files = msgspec.structs.replace(files, certificate=certificate, key=key)
            self._tls = ClientTls(files, self._list.names)
        return self._tls

    async def _renew(self, own: OwnCertificate) -> None:
        urls, peer = self._settings.listen + self._settings.advertise, self._api.endpoints.address
        if await self._in_thread(lambda: own.renew(hosts_for(urls, peer), time.time())):
            self._tls = None

    async def _keep_renewed(self, own: OwnCertificate) -> None:
        while True:
            await trio.sleep(LOOK_INTERVAL)
            try:
                await self._renew(own)
            except FAILURES as error:
                log.warning("cannot renew the certificate of the etcd port: %s", error)
                await trio.sleep(20 * LOOK_INTERVAL)

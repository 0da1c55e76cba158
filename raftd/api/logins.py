"""The tokens of clients that have logged in with a password: `Logins`.

A token is random. The store has only its SHA-256, in the key raftd/etcd/tokens/SHA256, whose value
is a `Login` in JSON. As in etcd, a token lasts while it is used: some libraries log in only once.
"""

from __future__ import annotations

import hashlib
import re
import secrets
from contextlib import suppress

import msgspec
import trio

from raftd.api.access import DAEMON, Caller
from raftd.api.client_list import CLIENTS, Client, clients_in, is_name
from raftd.api.publishing import RETRY_INTERVAL, TIMEOUT
from raftd.api.store import Store
from raftd.errors import CallFailed, Code, Refused
from raftd.node.node import Node
from raftd.state_machine import features
from raftd.state_machine.kv.commands import Compare, Delete, Put, Txn
from raftd.workloads import keys

TOKENS = keys.TOKENS.encode()
LIFETIME = 600
"""Seconds. A use in the second half renews the token, so it survives etcd's five idle minutes."""
_FORM = re.compile(rb"raftd\.[0-9a-f]{64}")
_REMEMBERED = 4096
_SWEPT_AT_ONCE = 200
_PORT = Caller(DAEMON.uid)
"""It has the daemon's rights, but its reads wait with those of clients: strangers cause them."""


class Login(msgspec.Struct, frozen=True):
    """It counts while `client` has the password with this `stamp`, until `expires` (Unix time)."""

    client: str
    stamp: str
    expires: int


def is_token(text: bytes) -> bool:
    """Whether it has the form of those that raftd makes."""
    return _FORM.fullmatch(text) is not None


class Logins:
    """Its coroutines raise CallFailed."""

    def __init__(self, node: Node, store: Store) -> None:
        self._node = node
        self._store = store
        self._remembered: dict[bytes, Login] = {}
        """By token, the oldest first. Another node may have renewed one since."""
        self._renewing: set[bytes] = set()

    async def client(self, name: str, *, timeout: float) -> Client:
        """Linearizable. A name that is not listed has no rights and no password."""
        if not is_name(name):
            return Client()
        item = await self._store.get(CLIENTS + name.encode(), caller=_PORT, timeout=timeout)
        return clients_in([(item.key, item.value)])[name] if item else Client()

    async def issue(self, name: str, client: Client, *, timeout: float) -> str:
        """A new token, for a client whose password was right."""
        with trio.move_on_after(timeout):  # a cluster that was just restored needs a moment
            while self._node.feature_level < features.RELEASE_0_3:
                await self._node.core.progressed.park()
        if reason := features.refusal(features.RELEASE_0_3, self._node.feature_level):
            raise Refused(reason, code=Code.NOT_UPGRADED)
        token = f"raftd.{secrets.token_hex(32)}".encode()
        login = Login(name, client.stamp, self._now + LIFETIME)
        value = msgspec.json.encode(login)
        await self._store.put(_key_of(token), value, caller=_PORT, timeout=timeout)
        self._remember(token, login)
        return token.decode()

    def remembered(self, token: bytes) -> Login | None:
        """None if it has expired, or this node has to `find` it first."""
        login = self._remembered.get(token)
        return login if login is not None and self._now < login.expires else None

    async def find(self, token: bytes, *, stale: bool, timeout: float) -> Login | None:
        """None if there is no such token, or it has expired."""
        item = await self._store.get(_key_of(token), stale=stale, caller=_PORT, timeout=timeout)
        login = self._unexpired(item.value) if item else None
        if login is not None:
            self._remember(token, login)
        return login

    def use(self, token: bytes, login: Login) -> None:
        """Renew a valid token if that is due. Nobody waits for it."""
        newest = self._remembered.get(token, login)
        if newest.expires - self._now < LIFETIME / 2 and token not in self._renewing:
            self._renewing.add(token)
            self._node.core.scheduler.in_task(self._renew, token, login)

    async def _renew(self, token: bytes, login: Login) -> None:
        key, renewed = _key_of(token), Login(login.client, login.stamp, self._now + LIFETIME)
        txn = Txn((Compare(key, "version", ">", 0),), (Put(key, msgspec.json.encode(renewed)),))
        try:
            if (await self._store.txn(txn, caller=_PORT, timeout=TIMEOUT)).failed:
                self._remembered.pop(token, None)
            else:
                self._remember(token, renewed)
        except CallFailed:
            await trio.sleep(RETRY_INTERVAL)
        finally:
            self._renewing.remove(token)

    async def sweep(self) -> None:
        """Delete the keys of expired tokens, unless they are renewed meanwhile."""
        after, more = None, self._node.feature_level >= features.RELEASE_0_3
        while more:
            page = await self._store.range(
                TOKENS, limit=_SWEPT_AT_ONCE, after=after, stale=True, caller=_PORT, timeout=TIMEOUT
            )
            deletions = tuple(
                Txn((Compare(item.key, "modified", "=", item.modified),), (Delete(item.key),))
                for item in page.items
                if self._unexpired(item.value) is None
            )
            if deletions:
                await self._store.txn(Txn((), deletions), caller=_PORT, timeout=TIMEOUT)
            after, more = page.items[-1].key if page.items else None, page.more

    @property
    def _now(self) -> int:
        return int(self._node.core.wall_clock())

    def _unexpired(self, value: bytes) -> Login | None:
        with suppress(ValueError, RecursionError):
            login = msgspec.json.decode(value, type=Login)
            if self._now < login.expires:
                return login
        return None

    def _remember(self, token: bytes, login: Login) -> None:
        self._remembered.pop(token, None)
        self._remembered[token] = login
        if len(self._remembered) > _REMEMBERED:
            del self._remembered[next(iter(self._remembered))]


def _key_of(token: bytes) -> bytes:
    return TOKENS + hashlib.sha256(token).hexdigest().encode()

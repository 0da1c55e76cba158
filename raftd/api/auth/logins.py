"""The tokens of clients that have logged in with a password: `Logins`.

A token is random. The store has only its SHA-256, in the key raftd/etcd/tokens/SHA256, whose value
is a `Login` in JSON. As in etcd, a token lasts while it is used: some libraries log in only once.

Times come from the majority's clock (raftd.node.clock). If that only gives bounds, a lifetime
starts at the latest possible time and is checked against the earliest. A wrong clock therefore
never shortens it.

A token has an expiry time instead of a lease. Otherwise, clients could not log in during the
waiting period after a restore.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable
from contextlib import suppress
from random import Random, SystemRandom

import msgspec
import trio

from raftd.api.auth.client_list import Client, clients_in, is_name
from raftd.api.auth.login_queue import LoginQueue
from raftd.api.auth.publishing import RETRY_INTERVAL, TIMEOUT
from raftd.api.auth.recent_logins import RecentLogins
from raftd.api.base.access import DAEMON, Caller
from raftd.api.kv.store import Store
from raftd.errors import CallFailed
from raftd.node.admin import clocks
from raftd.node.node import Node
from raftd.state_machine.kv.commands import Compare, Delete, Put, Txn
from raftd.state_machine.kv.guards import entry_key
from raftd.state_machine.kv.queries import Item
from raftd.workloads import keys

TOKENS = keys.TOKENS.encode()
LIFETIME = 600
"""Seconds. A use in the second half renews the token, so it survives etcd's five idle minutes."""
_LONGEST = LIFETIME + 60
"""A token with more seconds left than this got its expiry from a wrong clock."""
_FORM = re.compile(rb"raftd\.[0-9a-f]{64}")
_REMEMBERED = 4096
_SWEEP_BATCH = 200
_PORT = Caller(DAEMON.uid)
"""Has the daemon's rights, but queues with clients, because anonymous callers cause its reads."""


class Login(msgspec.Struct, frozen=True):
    """A token's record. It is valid until `expires` (Unix time), provided that the password of
    `client` still has this `stamp`."""

    client: str
    stamp: str
    expires: int


def is_token(text: bytes) -> bool:
    """Return whether `text` has the format of a token that raftd issues."""
    return _FORM.fullmatch(text) is not None


class Logins:
    """Issues, looks up and renews tokens. The coroutines raise CallFailed."""

    def __init__(self, node: Node, store: Store, rng: Random | None = None) -> None:
        self._node = node
        self._clock = node.core.clock
        self._rng = rng or SystemRandom()
        self._store = store
        self._remembered: dict[bytes, Login] = {}
        """A cache by token, oldest first. Another node may have renewed a token since."""
        self._renewing: set[bytes] = set()
        self.recent = RecentLogins(node.core.scheduler)
        self.queue = LoginQueue()

    async def client(self, name: str, *, timeout: float) -> Client:
        """Read a client's entry linearizably. An unknown name has no rights and no password."""
        if not is_name(name):
            return Client()
        item = await self._store.get(entry_key(name), caller=_PORT, timeout=timeout)
        return clients_in([(item.key, item.value)])[name] if item else Client()

    async def issue(self, name: str, client: Client, *, timeout: float) -> str:
        """Return a new token for a client whose password has been verified."""
        await self._refresh_clock()
        token = f"raftd.{self._rng.randbytes(32).hex()}".encode()
        login = self._starting_now(name, client.stamp)
        value = msgspec.json.encode(login)
        await self._store.put(_key_of(token), value, caller=_PORT, timeout=timeout)
        self._remember(token, login)
        return token.decode()

    async def is_reusable(self, token: str, *, timeout: float) -> bool:
        """Return whether a token that this node has issued is as good as a new one.

        The caller has made a linearizable read, so this node's state is recent enough."""
        if not token:
            return False
        login = await self.find(token.encode(), stale=True, timeout=timeout)
        return login is not None and self._seconds_left(login) > LIFETIME / 2

    def remembered(self, token: bytes) -> Login | None:
        """Return the cached login, or None if it has expired or must be looked up with `find`."""
        login = self._remembered.get(token)
        if login is None or self._clock.has_jumped or self._has_expired(login):
            return None
        return login

    async def find(self, token: bytes, *, stale: bool, timeout: float) -> Login | None:
        """Read a token's login from the store. Return None if it does not exist or has expired."""
        item = await self._store.get(_key_of(token), stale=stale, caller=_PORT, timeout=timeout)
        if item is None:
            return None
        with trio.move_on_after(timeout / 2):
            await self._refresh_clock()
        login = self._unexpired(item.value)
        if login is not None:
            self._remember(token, login)
        return login

    def use(self, token: bytes, login: Login) -> None:
        """Renew a valid token in the background if its renewal is due."""
        newest = self._remembered.get(token, login)
        if self._seconds_left(newest) < LIFETIME / 2 and token not in self._renewing:
            self._renewing.add(token)
            self._node.core.scheduler.in_task(self._renew, token, login)

    async def _renew(self, token: bytes, login: Login) -> None:
        """Give a token a new lifetime, or forget the token if it was deleted from the store."""
        await self._refresh_clock()
        key = _key_of(token)
        renewed = self._starting_now(login.client, login.stamp)
        # `login` may come from the cache, so an unconditional put could recreate a deleted token.
        exists = Compare(key, "version", ">", 0)
        txn = Txn((exists,), (Put(key, msgspec.json.encode(renewed)),))
        try:
            outcome = await self._store.txn(txn, caller=_PORT, timeout=TIMEOUT)
            if outcome.failed:
                self._remembered.pop(token, None)
            else:
                self._remember(token, renewed)
        except CallFailed:
            await trio.sleep(RETRY_INTERVAL)
        finally:
            self._renewing.remove(token)

    async def sweep(self) -> None:
        """Delete expired tokens, and shorten those that a wrong clock has given too much time.

        A token that is renewed meanwhile is left alone. Nothing changes without a majority's time.
        """
        after = None
        more = True
        while more:
            page = await self._store.range(
                TOKENS, limit=_SWEEP_BATCH, after=after, stale=True, caller=_PORT, timeout=TIMEOUT
            )
            if page.items or self._remembered:
                await self._refresh_clock()
            if not self._clock.is_current:
                return
            await self._correct(page.items)
            after = page.items[-1].key if page.items else None
            more = page.more
        self._remembered = {
            token: login
            for token, login in self._remembered.items()
            if self._seconds_left(login) <= _LONGEST
        }

    async def _correct(self, items: Iterable[Item]) -> None:
        """Apply the corrections that these stored tokens need, in one transaction."""
        changes = []
        for item in items:
            correction = self._correction(item.key, item.value)
            if correction is not None:
                # Any node may have renewed or deleted the token since it was read. Each token has
                # its own condition, so that the other tokens are still corrected.
                is_unchanged = Compare(item.key, "modified", "=", item.modified)
                changes.append(Txn((is_unchanged,), (correction,)))
        if changes:
            await self._store.txn(Txn((), tuple(changes)), caller=_PORT, timeout=TIMEOUT)

    def _correction(self, key: bytes, value: bytes) -> Delete | Put | None:
        """Return what `sweep` has to do with a stored token, or None."""
        login = self._unexpired(value)
        if login is None:
            return Delete(key)
        if self._seconds_left(login) > _LONGEST:
            return Put(key, msgspec.json.encode(self._starting_now(login.client, login.stamp)))
        return None

    async def _refresh_clock(self) -> None:
        await clocks.refresh(self._node.core, self._node.peers)

    def _starting_now(self, client: str, stamp: str) -> Login:
        return Login(client, stamp, int(self._clock.bounds().latest) + LIFETIME)

    def _seconds_left(self, login: Login) -> int:
        """Return the time that the token has left at least."""
        return login.expires - int(self._clock.bounds().latest)

    def _has_expired(self, login: Login) -> bool:
        return login.expires <= self._clock.bounds().earliest

    def _unexpired(self, value: bytes) -> Login | None:
        with suppress(ValueError, RecursionError):
            login = msgspec.json.decode(value, type=Login)
            if not self._has_expired(login):
                return login
        return None

    def _remember(self, token: bytes, login: Login) -> None:
        self._remembered.pop(token, None)
        self._remembered[token] = login
        if len(self._remembered) > _REMEMBERED:
            del self._remembered[next(iter(self._remembered))]


def _key_of(token: bytes) -> bytes:
    return TOKENS + hashlib.sha256(token).hexdigest().encode()

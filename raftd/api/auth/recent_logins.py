"""`RecentLogins`: a cache that lets a client log in again without another bcrypt check.

An entry has a salted HMAC of the password, never the password itself. The cache must not help
anybody to guess, although a lookup is fast and does not count as a wrong password. Therefore:

- An entry serves only the network from which the password was verified.
- The first wrong password blocks the entry until it expires. All logins for that name from that
  network then get a normal check, with its limits.
"""

from __future__ import annotations

import hmac
import os
from collections.abc import AsyncIterator, Callable, Hashable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import NamedTuple
from weakref import WeakValueDictionary

import trio

from raftd.scheduler.scheduler import Scheduler

LIFETIME = 60.0
"""Seconds from the bcrypt check until its entry expires. Use does not extend this."""
_PURGE_INTERVAL = 1.0


class Source(NamedTuple):
    """Who logs in from where. `stamp` changes whenever the client's password is set or removed."""

    network: str
    name: str
    stamp: str


@dataclass(slots=True)
class Verified:
    """A password that bcrypt has accepted."""

    digest: bytes | None
    """None after a wrong password has blocked the entry."""
    expires: float
    is_listed: Callable[[], bool]
    """Returns whether the client still has this password."""
    token: str = ""
    """The token of the last login. Reusing it keeps cheap logins from filling the store."""


class RecentLogins:
    """The cache of one node. The speed of bcrypt limits how many entries it can have."""

    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler
        self._salt = os.urandom(32)
        self._entries: dict[Source, Verified] = {}
        self._first_checks: WeakValueDictionary[Hashable, trio.Lock] = WeakValueDictionary()

    @asynccontextmanager
    async def after_first_check(self, source: Source, requester: Hashable) -> AsyncIterator[None]:
        """While `source` has no entry, admit one login of `requester` at a time.

        A burst of logins with one password then needs one check, and one place in the queue."""
        if source in self._entries:
            yield
        else:
            async with self._first_checks.setdefault((source, requester), trio.Lock()):
                yield

    def find(self, source: Source, password: str) -> Verified | None:
        """Return the entry if it is for this password. Another password blocks the entry."""
        entry = self._entries.get(source)
        if entry is None or entry.digest is None:
            return None
        if hmac.compare_digest(entry.digest, self._digest(password)):
            return entry
        entry.digest = None
        return None

    def add(self, source: Source, password: str, is_listed: Callable[[], bool]) -> Verified:
        """Record that bcrypt has accepted `password`. A blocked entry stays blocked."""
        if not self._entries:
            self._scheduler.in_task(self._purge)
        entry = Verified(self._digest(password), trio.current_time() + LIFETIME, is_listed)
        return self._entries.setdefault(source, entry)

    def _digest(self, password: str) -> bytes:
        return hmac.digest(self._salt, password.encode(), "sha256")

    async def _purge(self) -> None:
        """Drop entries that have expired or whose password has changed, until none is left."""
        while True:
            await trio.sleep(_PURGE_INTERVAL)
            now = trio.current_time()
            self._entries = {
                source: entry
                for source, entry in self._entries.items()
                if now < entry.expires and entry.is_listed()
            }
            if not self._entries:
                return

"""`LoginLimiter` verifies passwords in a thread, one at a time, and rate-limits failed logins.

The limit applies to each pair of requester and user name, so nobody can use up another client's
attempts. Requesters take turns. All anonymous clients share one turn, and their wrong
passwords get at most half of the thread's time.
"""

from __future__ import annotations

import ipaddress
import logging
import math
from collections.abc import Awaitable, Callable
from typing import NamedTuple
from weakref import WeakValueDictionary

import trio

from raftd.etcd import status
from raftd.etcd.status import Failure

log = logging.getLogger("raftd.etcd")

_WARNING_INTERVAL = 60.0
FAILURES, FORGOTTEN_AFTER = 10, 3.0
"""A requester may fail FAILURES times in a row per name, then once per FORGOTTEN_AFTER seconds."""


class LoginSource(NamedTuple):
    """The source of a login: an authenticated `client`, or an anonymous one in `network`."""

    client: str = ""
    network: str = ""

    @classmethod
    def anonymous(cls, host: str) -> LoginSource:
        """Identify an anonymous client by its address, or by its /64, which one host can own."""
        if ":" in host:
            host = str(ipaddress.IPv6Network((host.partition("%")[0], 64), strict=False))
        return cls(network=host)


class LoginLimiter:
    """The failed logins that this node has seen, and the queue for password checks."""

    def __init__(self) -> None:
        self._forgotten_at: dict[tuple[LoginSource, str], float] = {}
        """A leaky bucket for each requester and user name: the trio time when all its failures are
        forgotten. Each failure adds FORGOTTEN_AFTER seconds."""
        self._turns: WeakValueDictionary[LoginSource, trio.Lock] = WeakValueDictionary()
        """One lock per requester, so that each has at most one check in the shared queue."""
        self._anonymous = trio.Lock()
        self._anonymous_resume_at = 0.0
        """Anonymous clients wait until this trio time. A failed check adds its own duration."""
        self._thread = trio.Lock()
        self._warned_at = -math.inf

    def log(self, failure: str) -> None:
        """Log a failure, as a warning at most once a minute, so clients cannot flood the log."""
        if trio.current_time() - self._warned_at < _WARNING_INTERVAL:
            log.debug("%s", failure)
        else:
            self._warned_at = trio.current_time()
            log.warning("%s", failure)

    async def check(
        self, requester: LoginSource, name: str, verify: Callable[[], Awaitable[bool]]
    ) -> bool:
        """Run `verify` in turn and return its result. Raises Failure after too many failures."""
        turn = self._turns.setdefault(requester, trio.Lock())
        async with turn:
            debt = self._forgotten_at.get((requester, name), 0.0) - trio.current_time()
            if debt > (FAILURES - 1) * FORGOTTEN_AFTER:
                raise Failure(status.TOO_MANY_REQUESTS)
            if requester.client:
                return await self._verify(requester, name, verify)
            async with self._anonymous:
                await trio.sleep_until(self._anonymous_resume_at)
                return await self._verify(requester, name, verify)

    async def _verify(
        self, requester: LoginSource, name: str, verify: Callable[[], Awaitable[bool]]
    ) -> bool:
        async with self._thread:
            began = trio.current_time()
            with trio.CancelScope(shield=True):  # a failure counts even if the client disconnects
                is_right = await verify()
            if not is_right:
                self._count_failure(requester, name, began)
        return is_right

    def _count_failure(self, requester: LoginSource, name: str, began: float) -> None:
        now = trio.current_time()
        self._forgotten_at = {key: at for key, at in self._forgotten_at.items() if at > now}
        self._forgotten_at[requester, name] = (
            self._forgotten_at.get((requester, name), now) + FORGOTTEN_AFTER
        )
        if not requester.client:
            self._anonymous_resume_at = now + (now - began)

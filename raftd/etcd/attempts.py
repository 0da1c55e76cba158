"""`Attempts` checks passwords in a thread, one at a time, and limits those who guess.

The limit belongs to the asker and the name together, so nobody can use up another's attempts.
Askers take turns. Strangers have one turn together, and their wrong passwords get at most half of
the thread's time.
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
"""An asker may fail this often in a row for one name, and then once in this many seconds."""


class Asker(NamedTuple):
    """A `client` that has shown its certificate or has logged in, or a stranger in `network`."""

    client: str = ""
    network: str = ""

    @classmethod
    def stranger(cls, host: str) -> Asker:
        """One IPv6 host may have all addresses of its network."""
        if ":" in host:
            host = str(ipaddress.IPv6Network((host.partition("%")[0], 64), strict=False))
        return cls(network=host)


class Attempts:
    """The failures that one node has seen, and the queue for its thread."""

    def __init__(self) -> None:
        self._forgotten_at: dict[tuple[Asker, str], float] = {}
        self._turns: WeakValueDictionary[Asker, trio.Lock] = WeakValueDictionary()
        self._strangers = trio.Lock()
        self._strangers_resume = 0.0
        self._thread = trio.Lock()
        self._warned_at = -math.inf

    def log(self, failure: str) -> None:
        """A warning once a minute: strangers must not fill the log."""
        if trio.current_time() - self._warned_at < _WARNING_INTERVAL:
            log.debug("%s", failure)
        else:
            self._warned_at = trio.current_time()
            log.warning("%s", failure)

    async def check(self, asker: Asker, name: str, verify: Callable[[], Awaitable[bool]]) -> bool:
        """The result of `verify`. Raises Failure if there were too many wrong passwords."""
        turn = self._turns.setdefault(asker, trio.Lock())
        async with turn:
            debt = self._forgotten_at.get((asker, name), 0.0) - trio.current_time()
            if debt > (FAILURES - 1) * FORGOTTEN_AFTER:
                raise Failure(status.TOO_MANY_REQUESTS)
            if asker.client:
                return await self._verify(asker, name, verify)
            async with self._strangers:
                await trio.sleep_until(self._strangers_resume)
                return await self._verify(asker, name, verify)

    async def _verify(self, asker: Asker, name: str, verify: Callable[[], Awaitable[bool]]) -> bool:
        async with self._thread:
            began = trio.current_time()
            with trio.CancelScope(shield=True):  # it counts even if the asker has left
                is_right = await verify()
            if not is_right:
                self._count_failure(asker, name, began)
        return is_right

    def _count_failure(self, asker: Asker, name: str, began: float) -> None:
        now = trio.current_time()
        self._forgotten_at = {key: at for key, at in self._forgotten_at.items() if at > now}
        self._forgotten_at[asker, name] = (
            self._forgotten_at.get((asker, name), now) + FORGOTTEN_AFTER
        )
        if not asker.client:
            self._strangers_resume = now + (now - began)

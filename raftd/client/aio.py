"""`AsyncClient`: the asynchronous version of `Client`, for asyncio and trio. Requires anyio."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator, Sequence
from typing import Self

from raftd.client import calls, deleting, lock_keys
from raftd.client.aio_network import AnyioNetwork
from raftd.client.history import HistoryPager
from raftd.client.leases import AsyncLease, AsyncSession
from raftd.client.locks import AsyncLock
from raftd.client.paging import Keys
from raftd.client.pool import Pool
from raftd.client.position import Position
from raftd.client.values import (
    Compare,
    Deleted,
    Event,
    Item,
    LeaseOf,
    Operation,
    Outcome,
    Text,
    Txn,
    Written,
)
from raftd.client.watching import AsyncWatch


class AsyncClient:
    """Asynchronous client for the key-value store, connected to a node on this host.

    The arguments and methods are the same as those of `Client`, and are documented there. Tasks can
    share a client, because each call uses its own connection. A canceled write may already have
    been applied, or may still be applied later.
    """

    def __init__(
        self,
        socket: str | os.PathLike[str] | None = None,
        *,
        node: str | None = None,
        timeout: float = 5.0,
    ) -> None:
        self._pool = Pool(AnyioNetwork(), socket, node, timeout)

    async def put(
        self,
        key: Text,
        value: Text,
        *,
        lease: LeaseOf | None = None,
        timeout: float | None = None,
    ) -> Written:
        return await self._pool.do(calls.put(key, value, lease), timeout)

    async def get(
        self,
        key: Text,
        *,
        revision: int | None = None,
        stale: bool = False,
        timeout: float | None = None,
    ) -> Item | None:
        return await self._pool.do(calls.get(key, revision, stale=stale), timeout)

    async def delete(
        self, key: Text, *, prefix: bool = False, force: bool = False, timeout: float | None = None
    ) -> Deleted:
        delete = deleting.force if force else deleting.delete
        return await delete(self._pool, key, prefix, timeout)

    async def range(
        self,
        prefix: Text = "",
        *,
        limit: int | None = None,
        revision: int | None = None,
        stale: bool = False,
        timeout: float | None = None,
    ) -> AsyncIterator[Item]:
        keys = Keys(prefix, limit=limit, revision=revision, stale=stale)
        while (call := keys.next_call()) is not None:
            for item in keys.take(await self._pool.do(call, timeout)):
                yield item

    async def history(
        self,
        key: Text,
        *,
        prefix: bool = False,
        before: int | None = None,
        limit: int | None = None,
        timeout: float | None = None,
    ) -> AsyncIterator[Event]:
        pager = HistoryPager(key, prefix=prefix, before=before, limit=limit)
        while (call := pager.next_call()) is not None:
            for event in pager.take(await self._pool.do(call, timeout)):
                yield event

    async def txn(
        self,
        compare: Sequence[Compare],
        then: Sequence[Operation] = (),
        otherwise: Sequence[Operation] = (),
        *,
        force: bool = False,
        timeout: float | None = None,
    ) -> Outcome:
        if not force:
            await lock_keys.check(self._pool, (*then, *otherwise), timeout)
        return await self._pool.do(calls.txn(Txn(compare, then, otherwise)), timeout)

    def watch(
        self,
        key: Text,
        *,
        prefix: bool = False,
        after: int | None = None,
        current: bool = False,
        timeout: float | None = None,
    ) -> AsyncWatch:
        return AsyncWatch(
            self._pool, Position(key, prefix=prefix, after=after, current=current), timeout
        )

    async def lease(self, ttl: float, *, timeout: float | None = None) -> AsyncLease:
        """Create a lease. Usage: `async with await client.lease(30) as lease`."""
        return AsyncLease(self._pool, await self._pool.do(calls.grant(ttl), timeout))

    async def session(
        self,
        *,
        ttl: float | None = None,
        reserve: float | None = None,
        timeout: float | None = None,
    ) -> AsyncSession:
        """Open a session. Usage: `async with await client.session() as session`."""
        return await AsyncSession.open(self._pool, reserve, timeout, ttl=ttl)

    async def lock(
        self,
        name: Text,
        *,
        holders: int = 1,
        wait: float | None = None,
        ttl: float | None = None,
        reserve: float | None = None,
        timeout: float | None = None,
    ) -> AsyncLock:
        """Acquire a lock. Usage: `async with await client.lock("backup") as lock`."""
        return await AsyncLock.take(self._pool, name, holders, wait, reserve, timeout, ttl)

    async def aclose(self) -> None:
        """Close idle connections. Watches and sessions stay open, and the next call reconnects."""
        await self._pool.aclose()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

"""`LeaseFinder`: reads leases for raftd.api.leases, and checks that the caller may use them."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

import trio

from raftd.api.base.access import DAEMON, Action, Caller, check, check_owner
from raftd.api.base.limits import within
from raftd.api.kv.store import Store, decode_answer
from raftd.errors import CallFailed
from raftd.node.node import Node
from raftd.node.requests.lease_times import tick
from raftd.state_machine.kv import queries
from raftd.state_machine.kv.queries import Lease, LeasesFound


class LeaseFinder:
    """All methods raise CallFailed. Those that take a caller raise Refused if a lease belongs to
    another user."""

    def __init__(self, node: Node, store: Store) -> None:
        self._node = node
        self._store = store

    async def read(
        self, ids: tuple[int, ...] | None, *, stale: bool, caller: Caller = DAEMON, timeout: float
    ) -> tuple[Lease, ...]:
        """Return these leases, or all, whoever owns them."""
        found: LeasesFound = await self._store.read(
            queries.Leases(ids), decode_answer, stale=stale, caller=caller, timeout=timeout
        )
        return found.leases

    async def look_up(self, ids: Sequence[int], timeout: float) -> Sequence[Lease]:
        """Return the leases that exist. The leader is asked only if this node lacks one of them."""
        for lease in ids:
            within("lease", lease)
        found = await self.read(tuple(ids), stale=True, timeout=timeout)
        if len(found) < len(ids):
            found = await self.read(tuple(ids), stale=False, timeout=timeout)
        return found

    async def all_of(self, ids: Sequence[int], caller: Caller, timeout: float) -> Sequence[Lease]:
        check(caller, Action.LEASE)
        found = await self.look_up(ids, timeout)
        for lease in found:
            check_owner(caller, lease)
        return found

    async def one_of(self, lease: int, caller: Caller, timeout: float) -> Lease | None:
        return next(iter(await self.all_of([lease], caller, timeout)), None)

    async def to_renew(self, lease: int, caller: Caller, timeout: float) -> Lease | None:
        """Like `one_of`, but also if this node's disk hangs or its state has diverged, because a
        holder must be able to continue. The renewal decides whether the lease is alive."""
        check(caller, Action.LEASE)
        own = self._node.renewals.voter.leases.get(lease)
        if own is None and self._node.core.health.wrong_state is not None:
            query = queries.encode(queries.Leases((lease,)))
            answer = await self._node.reads.read(query, stale=True, timeout=timeout)
            own = next(iter(decode_answer(answer).leases), None)
        if own is None:
            return await self.one_of(lease, caller, timeout)
        check_owner(caller, own)
        return own

    async def to_resume(self, lease: int, caller: Caller, timeout: float) -> Lease | None:
        """Like `to_renew`. The voters learn of a revocation a little later than its caller does, so
        a direct lease is also checked with the leader, provided that one responds promptly."""
        found = await self.to_renew(lease, caller, timeout)
        if found is not None and found.direct and self._node.core.state.leader is not None:
            with suppress(CallFailed), trio.move_on_after(tick(found.ttl_ms)):
                current = await self.read((lease,), stale=False, timeout=timeout)
                return next(iter(current), None)
        return found

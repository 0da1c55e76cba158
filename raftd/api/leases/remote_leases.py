"""The lease calls that only etcd's clients need: client-chosen IDs, and the remaining TTL."""

from __future__ import annotations

from random import Random

import msgspec
import trio

from raftd.api.base.access import Action, Caller, check, check_owner, may_use
from raftd.api.base.limits import within
from raftd.api.kv.endpoints import check_member
from raftd.api.kv.store import decode_answer
from raftd.api.leases.leases import Leases
from raftd.api.leases.sessions import LeaseValidity
from raftd.node.node import Node
from raftd.state_machine.kv import queries
from raftd.state_machine.kv.queries import Keys, LeasesFound

MAX_TTL_MS = 9_000_000_000_000
_ID_BITS = 1 << 52 | 1 << 31
"""Bits that are set in every random ID. The ID is then above all revisions, and still fits exactly
in a JSON number. Some clients mistake the lower 32 bits of an ID for a TTL."""


class TimeLeft(msgspec.Struct, frozen=True):
    left_ms: int
    ttl_ms: int
    keys: tuple[bytes, ...]


class RemoteLeases:
    """All calls raise CallFailed."""

    def __init__(self, node: Node, leases: Leases, rng: Random) -> None:
        self._node = node
        self._leases = leases
        self._rng = rng

    async def grant(
        self, ttl_ms: int, lease: int = 0, *, caller: Caller, timeout: float
    ) -> LeaseValidity:
        """Grant a lease with the ID `lease`, or with a random ID if that is 0."""
        check_member(self._node)
        within("ttl_ms", ttl_ms, 1, MAX_TTL_MS)
        lease = lease or self._rng.getrandbits(52) | _ID_BITS
        return await self._leases.grant_as(lease, ttl_ms, caller=caller, timeout=timeout)

    async def time_to_live(
        self, lease: int, *, keys: bool, caller: Caller, timeout: float
    ) -> TimeLeft | None:
        """Return the remaining TTL, or None if the lease does not exist or was closed."""
        within("lease", lease)
        deadline = trio.current_time() + timeout
        leases = await self._open((lease,), caller, timeout)
        if not leases:
            return None
        (found,) = leases
        check_owner(caller, found)
        age_ms = await self._node.leases.age_ms(found, _until(deadline))
        attached = Keys(frozenset(), 0)
        if keys:
            attached = decode_answer(
                await self._read(queries.Leased(lease), caller, _until(deadline))
            )
            # The id may belong to somebody else by now.
            still = await self._open((lease,), caller, _until(deadline))
            if not still or still[0].granted != found.granted:
                return None
        for key in attached.keys:
            check(caller, Action.READ, key)
        left_ms = max(0, found.ttl_ms - max(1, age_ms))
        return TimeLeft(left_ms, found.ttl_ms, tuple(sorted(attached.keys)))

    async def ids(self, *, caller: Caller, timeout: float) -> list[int]:
        """Return the IDs of the leases that the caller may keep alive."""
        leases = await self._open(None, caller, timeout)
        return [each.id for each in leases if may_use(caller, each)]

    async def _open(
        self, ids: tuple[int, ...] | None, caller: Caller, timeout: float
    ) -> list[queries.Lease]:
        check_member(self._node)
        check(caller, Action.LEASE)
        found: LeasesFound = decode_answer(await self._read(queries.Leases(ids), caller, timeout))
        return [each for each in found.leases if not each.closed]

    async def _read(self, query: queries.Query, caller: Caller, timeout: float) -> bytes:
        body = queries.encode(query)
        return await self._node.read(body, stale=False, timeout=timeout, reader=caller.reader)


def _until(deadline: float) -> float:
    return max(0.0, deadline - trio.current_time())

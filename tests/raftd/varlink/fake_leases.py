"""`FakeLeases`: raftd.api.leases without a leader and without a clock. No lease ends by itself."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, cast

from raftd.api.base.access import Caller
from raftd.api.kv.store import Store
from raftd.api.leases.leases import SESSION_TTL_MS
from raftd.api.leases.session_files import SessionFiles
from raftd.api.leases.sessions import LeaseValidity, ServedSession
from raftd.errors import LeaseLost
from raftd.node.node import Node
from raftd.state_machine.kv import queries
from raftd.state_machine.kv.commands import LeaseClose, LeaseGrant, LeaseRevoke
from raftd.state_machine.kv.queries import Lease

if TYPE_CHECKING:
    from tests.raftd.varlink.fake_node import FakeNode

LEAST_TTL_MS = 7000


class FakeLeases:
    """The leases are in the tables of the fake node, so keys can be put with them."""

    node_id = "1d"

    def __init__(self, node: FakeNode) -> None:
        self._node = node
        self._store = Store(cast("Node", node))
        self.files = SessionFiles(None)
        self.now_ms = 1_000_000
        self.sessions: dict[int, ServedSession] = {}

    def renew(self, lease: int, now_ms: int) -> None:
        """A session was kept alive at this time."""
        self.now_ms = now_ms
        self.sessions[lease].renew(now_ms / 1000)

    def lose(self, lease: int, reason: str) -> None:
        self.sessions.pop(lease).lose(reason)

    async def grant(self, ttl_ms: int, *, caller: Caller, timeout: float) -> LeaseValidity:
        ttl_ms = max(ttl_ms, LEAST_TTL_MS)
        granted = await self._store.change(LeaseGrant(ttl_ms), caller=caller, timeout=timeout)
        return self._held(granted.revision, ttl_ms)

    async def keep_alive(self, lease: int, *, caller: Caller, timeout: float) -> LeaseValidity:
        for found in await self.list(stale=False, caller=Caller(0), timeout=timeout):
            if found.id == lease:
                return self._held(lease, found.ttl_ms)
        raise LeaseLost(lease, "it has ended, or was revoked")

    async def revoke(self, lease: int, *, caller: Caller, timeout: float) -> bool:
        return (
            await self._store.change(LeaseRevoke((lease,)), caller=caller, timeout=timeout)
        ).existed

    async def close(self, lease: int, reason: str, *, caller: Caller, timeout: float) -> bool:
        change = self._store.change(LeaseClose(lease, reason), caller=caller, timeout=timeout)
        return (await change).existed

    async def list(self, *, stale: bool, caller=None, timeout: float) -> list[Lease]:
        query = queries.encode(queries.Leases())
        answer = await self._node.read(query, stale=stale, timeout=timeout)
        return [*queries.decode_answer(answer).leases]

    @asynccontextmanager
    async def session(
        self,
        *,
        caller: Caller,
        resume: int | None = None,
        ttl_ms: int | None = None,
        reserve_ms: int = 0,
        timeout: float,
        has_left: Callable[[], bool],
        keep: bool = False,
        with_file: bool = False,
    ) -> AsyncIterator[ServedSession]:
        if resume is None:
            held = await self.grant(ttl_ms or SESSION_TTL_MS, caller=caller, timeout=timeout)
        else:
            held = await self.keep_alive(resume, caller=caller, timeout=timeout)
        session = self.sessions[held.id] = ServedSession(held)
        try:
            yield session
        finally:
            if self.sessions.pop(held.id, None) and has_left() and not keep:
                self._store.change(LeaseRevoke((held.id,)), caller=caller, timeout=timeout)

    def _held(self, lease: int, ttl_ms: int) -> LeaseValidity:
        return LeaseValidity(lease, ttl_ms, self.now_ms + ttl_ms)

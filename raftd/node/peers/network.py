"""`Network`: the interface that a node needs from its transport. Tests use simulated networks."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Protocol

import trio

from raftd.scheduler.future import Future
from raftd.transport.trust import OwnKey, Trust, VerifiedPeer


class Network(Protocol):
    """The methods of `raftd.transport.transport.Transport` that a node uses."""

    on_peer_exit: Callable[[str], object]

    async def serve(
        self,
        handler: Callable[[bytes, VerifiedPeer | None], Future[bytes | None]],
        *,
        task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None: ...

    def call(
        self, peer: str, request: bytes, timeout: float, *, bulk: bool = False, spare: bool = False
    ) -> Future[bytes]: ...

    async def call_at(self, peer: str, address: str, request: bytes, timeout: float) -> bytes: ...

    async def open_spare(self, name: str, max_age: float) -> bool: ...

    def has_spare(self, name: str) -> bool: ...

    def reconnect_if_dead(self, name: str) -> None: ...

    def set_peer(self, name: str, address: str) -> None: ...

    def remove_peer(self, name: str) -> None: ...

    def trouble_with(self, name: str) -> str | None: ...

    def caller(self) -> str: ...

    def refuse_revoked(self, revoked: str) -> None: ...

    async def check_revoked(self, revoked: str) -> None: ...

    # ---- only if the members have their own keys

    def set_trust(self, trust: Trust) -> None: ...

    def use_key(self, key: OwnKey, /) -> None: ...

    def certified(self, name: str) -> VerifiedPeer | None: ...

    def is_refused_by(self, name: str) -> bool: ...

    def serve_anonymous(self, handler: Callable[[bytes, str], Awaitable[bytes | None]]) -> None: ...

    async def call_anonymous(self, name: str, request: bytes) -> bytes: ...

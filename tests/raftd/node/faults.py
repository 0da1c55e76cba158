"""Faults for the nodes of cluster.py: failing disks and delayed messages."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

import trio

from raftd.node.peers.peers import AnyMessage
from raftd.wire import codec
from raftd.wire.client_messages import ForwardResponse
from tests.raftd.node.cluster import Cluster, Host


def failing(host: Host, error: Exception, method: str = "save") -> Callable[[], None]:
    """Make a method of the node's disk raise until the returned function is called."""
    good = getattr(host.disk, method)

    def bad(*_: Any) -> None:
        raise error

    setattr(host.disk, method, bad)
    return lambda: setattr(host.disk, method, good)


def hold(
    cluster: Cluster, host: Host, is_held: Callable[[AnyMessage], bool], *, answers: bool = False
) -> trio.Event:
    """Messages to `node`, or its answers, wait until what is returned is set."""
    handler = cluster.network.handlers[host.name]
    healed = trio.Event()

    async def answer(data: bytes, certified: str | None) -> bytes | None:
        if not answers and is_held(codec.decode(data).message):
            await healed.wait()
        reply = await handler(data, certified)
        if answers and reply is not None and is_held(codec.decode(reply).message):
            await healed.wait()
        return reply

    cluster.network.handlers[host.name] = answer  # type: ignore[assignment]
    return healed


def on_answers(cluster: Cluster, leader: Host, happens: Callable[[], Awaitable[None]]) -> None:
    """Await `happens` before the leader sends each response to forwarded commands."""
    handler = cluster.network.handlers[leader.name]

    async def answer(data: bytes, certified: str | None) -> bytes | None:
        reply = await handler(data, certified)
        if reply is not None and isinstance(codec.decode(reply).message, ForwardResponse):
            await happens()
        return reply

    cluster.network.handlers[leader.name] = answer  # type: ignore[assignment]

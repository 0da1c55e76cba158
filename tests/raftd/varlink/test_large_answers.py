"""A real node makes large answers only as fast as its clients read them.

Node and clients share one event loop and a virtual clock; the sockets are real.
"""

from __future__ import annotations

import base64
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
import trio
from trio.testing import MockClock

from raftd.api.base.limits import Limits
from tests.raftd.node.cluster import Host, running
from tests.raftd.varlink.clients import GET, RawClient, call_bytes, connect, serving

pytestmark = pytest.mark.system

KEY = base64.b64encode(b"large").decode()
VALUE = "v" * 100_000
COUNT = 300
LIMITS = Limits(message_bytes=1 << 20, memory_bytes=8 << 20)
FAR_FEWER = 60


class Reads:
    """Counts the reads of the host's state machine."""

    def __init__(self, host: Host, monkeypatch: pytest.MonkeyPatch) -> None:
        self.count = 0
        for name in ("read", "read_now"):
            monkeypatch.setattr(host.store, name, self._counted(getattr(host.store, name)))

    def _counted(self, read: Callable[[bytes], bytes]) -> Callable[[bytes], bytes]:
        def counted(query: bytes) -> bytes:
            self.count += 1
            return read(query)

        return counted


def get(**parameters: Any) -> bytes:
    return call_bytes(GET, {"key": KEY, **parameters})


async def receive(client: RawClient) -> None:
    """Receive the large value."""
    reply = await client.receive()
    assert reply is not None
    assert base64.b64decode(reply["parameters"]["item"]["value"]).decode() == VALUE


async def test_a_slow_client_gets_all_answers(
    path: Path,
    tmp_path: Path,
    autojump_clock: MockClock,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    async with running(tmp_path, 1) as cluster:
        host = await cluster.leader()
        await host.put("large", VALUE)
        reads = Reads(host, monkeypatch)
        async with serving(path, host.node, limits=LIMITS):
            client = await connect(path)
            await client.send(get(timeout_ms=1000) * COUNT)
            await trio.sleep(5)
            assert reads.count < FAR_FEWER
            assert not host.node.reads.waiting
            for _ in range(COUNT):
                await receive(client)
        assert "disconnecting a client" not in caplog.text


@pytest.mark.parametrize("hangs_up", [False, True])
async def test_answers_are_not_made_for_a_client_that_does_not_read(
    path: Path,
    tmp_path: Path,
    autojump_clock: MockClock,
    monkeypatch: pytest.MonkeyPatch,
    *,
    hangs_up: bool,
) -> None:
    limits = Limits(connections=1, message_bytes=1 << 20, memory_bytes=8 << 20)
    async with running(tmp_path, 1) as cluster:
        host = await cluster.leader()
        await host.put("large", VALUE)
        reads = Reads(host, monkeypatch)
        async with serving(path, host.node, limits=limits):
            client = await connect(path)
            await client.send(get() * COUNT)
            await trio.sleep(1)
            if hangs_up:
                await client.close()
            await trio.sleep(limits.write_timeout + 1)
            assert reads.count < FAR_FEWER
            await client.close()
            other = await connect(path)  # there is room for one connection
            await other.send(get())
            await receive(other)


async def test_answers_that_overtake_others_do_not_block_them(
    path: Path, tmp_path: Path, autojump_clock: MockClock
) -> None:
    """The first answer is made last, and must be sent before all others."""
    async with running(tmp_path, 1) as cluster:
        host = await cluster.leader()
        await host.put("large", VALUE)
        async with serving(path, host.node, limits=LIMITS):
            client = await connect(path)
            await client.send(get() + get(stale=True) * 40)
            for _ in range(41):
                await receive(client)


async def test_many_clients_share_the_memory(
    path: Path, tmp_path: Path, autojump_clock: MockClock, caplog: pytest.LogCaptureFixture
) -> None:
    limits = Limits(message_bytes=1 << 20, memory_bytes=12 << 20)
    async with running(tmp_path, 1) as cluster:
        host = await cluster.leader()
        await host.put("large", VALUE)
        async with serving(path, host.node, limits=limits):
            clients = [await connect(path) for _ in range(12)]
            for client in clients:
                await client.send(get() * 20)
            await trio.sleep(1)
            for client in clients:
                for _ in range(20):
                    await receive(client)
        assert "disconnecting a client" not in caplog.text

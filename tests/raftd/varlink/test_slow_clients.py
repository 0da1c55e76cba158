"""Clients that do not read, and the limit of memory for all clients together.

Server and client share one event loop and a virtual clock; the sockets are real.
"""

from __future__ import annotations

import json
import socket
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from raftd.varlink import protocol
from raftd.varlink.server import Limits
from tests.raftd.varlink.clients import (
    READ_LOG,
    VERSION,
    A,
    RawClient,
    call_bytes,
    connect,
    error_name,
    put,
    serving,
)
from tests.raftd.varlink.fake_node import FakeNode

pytestmark = pytest.mark.system


async def test_a_client_that_never_reads_is_cut_off(
    path: Path, node: FakeNode, autojump_clock: MockClock
) -> None:
    limits = Limits(connections=1)
    async with serving(path, node, limits=limits):
        client = await connect(path)
        call = call_bytes(
            "org.varlink.service.GetInterfaceDescription", {"interface": protocol.NODE}
        )
        start = trio.current_time()
        with pytest.raises(trio.BrokenResourceError):
            while True:
                await client.send(call * 100)
        assert trio.current_time() - start == pytest.approx(30, abs=1)
        await client.close()
        await wait_all_tasks_blocked()
        assert error_name(await (await connect(path)).call(VERSION)) is None


async def test_calls_of_a_client_that_does_not_read_wait(
    path: Path, node: FakeNode, autojump_clock: MockClock
) -> None:
    """pitfall 95"""
    async with serving(path, node):
        client = await connect(path)
        with trio.move_on_after(20):
            for _ in range(10_000):
                await client.send(call_bytes(READ_LOG, {"count": 10_000}) + put(A))
        # The socket holds a few hundred kilobytes of calls and replies. The rest is not started.
        assert node.answered < 5000
        count = node.answered
        await trio.sleep(5)
        assert node.answered == count


async def test_calls_of_all_clients_share_a_bound(
    path: Path, node: FakeNode, autojump_clock: MockClock
) -> None:
    limits = Limits(message_bytes=1 << 20, memory_bytes=4 << 20)
    async with serving(path, node, limits=limits):
        for _ in range(3):
            clients = [await connect(path) for _ in range(5)]
            for client in clients[:3]:
                await client.send(b'"' + b"x" * (900 << 10))
                await wait_all_tasks_blocked()
            for client in clients[3:]:
                with pytest.raises(trio.BrokenResourceError):
                    await client.send(b'"' + b"x" * (900 << 10))
                assert error_name(await client.receive()) == "Busy"
                assert await client.receive() is None
            for client in clients:
                await client.close()
            await wait_all_tasks_blocked()
        # All memory has been released.
        clients = [await connect(path) for _ in range(3)]
        for client in clients:
            await client.send(put(A, "AAAA" * 200_000))
            assert error_name(await client.receive()) is None


async def test_replies_of_all_clients_share_a_bound(
    path: Path, node: FakeNode, caplog: pytest.LogCaptureFixture
) -> None:
    for _ in range(10_000):
        node.append()
    limits = Limits(memory_bytes=4 << 20)
    read = call_bytes(READ_LOG, {"count": 10_000})
    async with serving(path, node, limits=limits):
        clients = [await connect(path) for _ in range(6)]
        for client in clients:
            await client.send(read)
            await wait_all_tasks_blocked()
        answered = [await client.receive() for client in clients if await has_reply(client.stream)]
        assert 1 <= len(answered) <= 5
        assert "disconnecting a client: unread replies of all clients" in caplog.text
        await wait_all_tasks_blocked()
        for _ in range(10):
            assert error_name(await (await connect(path)).call(READ_LOG, {"count": 10_000})) is None


async def has_reply(stream: trio.SocketStream) -> bool:
    """Return whether there is a reply. If not, the server has ended the connection."""
    return await stream.socket.recv(1, socket.MSG_PEEK) != b""


async def test_the_memory_of_unsent_replies_is_released(
    path: Path, node: FakeNode, autojump_clock: MockClock
) -> None:
    for _ in range(10_000):
        node.append()
    follow = call_bytes(READ_LOG, {"first": 10**6, "follow": True}, more=True)
    read = call_bytes(READ_LOG, {"count": 10_000})
    async with serving(path, node, limits=Limits(memory_bytes=4 << 20)):
        for _ in range(10):
            client = await connect(path)
            await client.send(follow + read)
            await wait_all_tasks_blocked()
            await client.close()
            await trio.sleep(6)
        assert error_name(await (await connect(path)).call(READ_LOG, {"count": 10_000})) is None


async def test_small_calls_are_served_however_many_large_ones_there_are(
    path: Path, node: FakeNode, autojump_clock: MockClock
) -> None:
    async with serving(path, node, limits=Limits(memory_bytes=1 << 20)):
        refused = 0
        for _ in range(20):
            client = await connect(path)
            await client.send(b"x" * 100_000)
            await wait_all_tasks_blocked()
            refused += await has_ended(client)
        assert 10 < refused < 20
        small = await connect(path)
        await small.send(put(value="AAAA" * 1000))
        assert error_name(await small.receive()) is None


async def has_ended(client: RawClient) -> bool:
    """Return whether the server refused the call and ended the connection."""
    with trio.move_on_after(0.1):
        assert error_name(await client.receive()) == "Busy"
        return True
    return False


async def test_small_calls_share_what_is_left(
    path: Path, node: FakeNode, autojump_clock: MockClock
) -> None:
    async with serving(path, node, limits=Limits(memory_bytes=250_000)):
        clients = [await connect(path) for _ in range(5)]
        for client in clients:
            await client.send(b"x" * 60_000)
            await wait_all_tasks_blocked()
        assert [await has_ended(client) for client in clients] == [False] * 4 + [True]


async def test_calls_under_way_hold_memory(path: Path, node: FakeNode) -> None:
    node.gates[b"a"] = trio.Event()
    large = put(A, "AAAA" * 25_000)
    async with serving(path, node, limits=Limits(memory_bytes=8 * len(large))):
        *busy, other = [await connect(path) for _ in range(7)]
        for client in busy:
            await client.send(large)
            await wait_all_tasks_blocked()
        assert len(node.proposals) == 6
        await other.send(large)
        assert error_name(await other.receive()) == "Busy"
        node.gates[b"a"].set()
        for client in busy:
            assert error_name(await client.receive()) is None
        await busy[0].send(large)
        assert error_name(await busy[0].receive()) is None


async def test_nothing_is_sent_after_an_incomplete_reply(
    path: Path, node: FakeNode, autojump_clock: MockClock
) -> None:
    """The server stops while a client does not read."""
    node.gates[b"a"] = trio.Event()
    node.name = "long name " * 2000
    limits = Limits(write_timeout=3600, grace=2)
    received = bytearray()

    async def read_later(client: RawClient) -> None:
        await trio.sleep(1)
        node.gates[b"a"].set()
        await trio.sleep(2)
        async for chunk in client.stream:
            received.extend(chunk)

    async with trio.open_nursery() as nursery, serving(path, node, limits=limits) as scope:
        client = await connect(path)
        await client.send(call_bytes(VERSION) * 62 + put())
        await wait_all_tasks_blocked()
        assert len(node.proposals) == 1
        nursery.start_soon(read_later, client)
        scope.cancel()
    *replies, cut = received.split(b"\0")
    assert 3 < len(replies) < 62
    assert cut
    assert [set(json.loads(reply)) for reply in replies] == [{"parameters"}] * len(replies)
    assert b'"revision"' not in cut

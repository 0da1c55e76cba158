"""Streams: clients that follow the log, some of them slow, and some that leave.

Server and client share one event loop and a virtual clock; the sockets are real.
"""

from __future__ import annotations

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
    B,
    Message,
    call_bytes,
    connect,
    error_name,
    put,
    serving,
)
from tests.raftd.varlink.fake_node import FakeNode


def follow(first: int = 1) -> bytes:
    return call_bytes(READ_LOG, {"first": first, "follow": True}, more=True)


def indexes(message: Message | None) -> list[int]:
    assert message is not None
    return [entry["index"] for entry in message["parameters"]["entries"]]


@pytest.mark.system
async def test_a_stream_follows_the_log(
    path: Path, node: FakeNode, autojump_clock: MockClock
) -> None:
    node.append()
    async with serving(path, node):
        client = await connect(path)
        await client.send(follow())
        for index in range(1, 10):
            message = await client.receive()
            assert indexes(message) == [index]
            assert message is not None
            assert message["continues"] is True
            await trio.sleep(3600)
            node.append()


@pytest.mark.system
async def test_a_slow_reader_slows_only_its_own_stream(
    path: Path, node: FakeNode, autojump_clock: MockClock
) -> None:
    """pitfall 95"""
    async with serving(path, node):
        slow, quick = await connect(path), await connect(path)
        await slow.send(follow())
        for _ in range(60_000):
            node.append()
        await wait_all_tasks_blocked()
        pulled = node.pulls
        assert pulled < 10
        await trio.sleep(300)
        assert node.pulls == pulled
        assert error_name(await quick.call(VERSION)) is None
        seen: list[int] = []
        while len(seen) < 60_000:
            seen += indexes(await slow.receive())
        assert seen == list(range(1, 60_001))


@pytest.mark.system
async def test_a_stream_ends_when_its_client_stops_reading(
    path: Path, node: FakeNode, autojump_clock: MockClock
) -> None:
    async with serving(path, node, limits=Limits(connections=1)):
        client = await connect(path)
        await client.send(follow())
        for _ in range(60_000):
            node.append()
        await trio.sleep(599)
        assert error_name(await (await connect(path)).receive()) == "TooManyConnections"
        await trio.sleep(2)
        assert error_name(await (await connect(path)).call(VERSION)) is None


@pytest.mark.system
async def test_a_stream_ends_when_its_client_hangs_up(
    path: Path, node: FakeNode, autojump_clock: MockClock
) -> None:
    async with serving(path, node, limits=Limits(connections=1)):
        for more in (b"", put(A), put(A) * 1000):
            client = await connect(path)
            await client.send(follow(10**6) + more)
            await wait_all_tasks_blocked()
            await client.close()
            await trio.sleep(5.1)
            newcomer = await connect(path)
            assert error_name(await newcomer.call(VERSION)) is None
            await newcomer.close()
            await wait_all_tasks_blocked()


@pytest.mark.system
async def test_a_stream_goes_on_when_its_client_only_stops_sending(
    path: Path, node: FakeNode, autojump_clock: MockClock
) -> None:
    async with serving(path, node):
        client = await connect(path)
        await client.send(follow())
        await client.stream.send_eof()
        await trio.sleep(60)
        node.append()
        assert indexes(await client.receive()) == [1]


@pytest.mark.system
async def test_streams_and_calls_keep_their_order(path: Path, node: FakeNode) -> None:
    for _ in range(2500):
        node.append()
    stream = call_bytes(READ_LOG, {"first": 1, "count": 2500}, more=True)
    node.gates[b"a"] = trio.Event()
    async with serving(path, node):
        client = await connect(path)
        await client.send(put(A) + stream + call_bytes(VERSION) + stream + put(B))
        await wait_all_tasks_blocked()
        node.gates[b"a"].set()
        assert await client.receive() == {"parameters": {"revision": 2502, "existed": False}}
        for _ in range(2):
            parts = [await client.receive() for _ in range(3)]
            assert [index for part in parts for index in indexes(part)] == list(range(1, 2501))
            assert [part and part.get("continues") for part in parts] == [True, True, None]
            if _ == 0:
                reply = await client.receive()
                assert reply is not None
                assert "version" in reply["parameters"]
        assert await client.receive() == {"parameters": {"revision": 2501, "existed": False}}


@pytest.mark.system
async def test_garbage_after_a_stream_ends_it(path: Path, node: FakeNode) -> None:
    async with serving(path, node):
        client = await connect(path)
        await client.send(follow(10**6) + b"garbage\0")
        assert await client.receive() is None


@pytest.mark.system
async def test_a_method_with_one_reply_ignores_more(path: Path, node: FakeNode) -> None:
    async with serving(path, node):
        client = await connect(path)
        for method in (VERSION, f"{protocol.NODE}.GetStatus"):
            reply = await client.call(method, more=True)
            assert "continues" not in reply
            assert "error" not in reply
        assert (
            error_name(await client.call(READ_LOG, {"count": -1}, more=True)) == "InvalidParameter"
        )

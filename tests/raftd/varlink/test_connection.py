"""One connection: calls run at the same time, and replies have the order of the calls.

Server and client share one event loop and a virtual clock; the sockets are real.
"""

from __future__ import annotations

import gc
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from raftd.state_machine.kv.commands import Put
from raftd.varlink import protocol
from raftd.varlink.connection import Connection
from raftd.varlink.handlers.call import from_base64
from raftd.varlink.server import Limits
from tests.raftd.varlink.clients import (
    GET,
    PUT,
    READ_LOG,
    VERSION,
    A,
    B,
    call_bytes,
    connect,
    error_name,
    put,
    serving,
)
from tests.raftd.varlink.fake_node import FakeNode

pytestmark = pytest.mark.system


async def test_calls_overlap_and_replies_keep_their_order(
    path: Path, node: FakeNode, autojump_clock: MockClock
) -> None:
    """pitfall 87"""
    node.gates[b"a"] = trio.Event()
    keys = [f"{number:04d}" for number in range(61)]
    gets = b"".join(call_bytes(GET, {"key": key}) for key in keys)
    async with serving(path, node):
        client = await connect(path)
        await client.send(put(A) + put(B) + gets + call_bytes(VERSION))
        await wait_all_tasks_blocked()
        assert (len(node.proposals), node.answered, len(node.stale)) == (2, 1, 61)
        with trio.move_on_after(1) as scope:
            await client.receive()
        assert scope.cancelled_caught
        node.gates[b"a"].set()
        assert await client.receive() == {"parameters": {"revision": 2, "existed": False}}
        assert await client.receive() == {"parameters": {"revision": 1, "existed": False}}
        for key in keys:
            reply = await client.receive()
            assert reply == {"error": f"{protocol.KV}.NotFound", "parameters": {"key": key}}
        reply = await client.receive()
        assert reply is not None
        assert reply["parameters"]["node"] == "node1"


async def test_the_node_gets_calls_in_their_order(path: Path, node: FakeNode) -> None:
    keys = [f"{number:04d}" for number in range(500)]
    async with serving(path, node):
        client = await connect(path)
        await client.send(b"".join(put(key) for key in keys))
        for _ in keys:
            assert error_name(await client.receive()) is None
    assert [proposal.command for proposal in node.proposals] == [
        Put(from_base64("key", key), b"") for key in keys
    ]


@pytest.mark.parametrize("most", [1, 10, 64, 100])
async def test_calls_over_the_limit_wait(path: Path, node: FakeNode, most: int) -> None:
    node.gates[b"a"] = trio.Event()
    async with serving(path, node, limits=Limits(in_flight=most)):
        client = await connect(path)
        await client.send(put(A) * 1000)
        await wait_all_tasks_blocked()
        assert len(node.proposals) == most
        node.gates[b"a"].set()
        for _ in range(1000):
            assert error_name(await client.receive()) is None
        assert node.answered == 1000


async def test_oneway_calls_count_towards_the_limit(path: Path, node: FakeNode) -> None:
    node.gates[b"a"] = trio.Event()
    async with serving(path, node, limits=Limits(in_flight=10)):
        client = await connect(path)
        await client.send(put(A, oneway=True) * 50 + call_bytes(VERSION))
        await wait_all_tasks_blocked()
        assert len(node.proposals) == 10
        node.gates[b"a"].set()
        assert error_name(await client.receive()) is None
        assert len(node.proposals) == 50


async def test_calls_in_flight_are_bounded_in_bytes(path: Path, node: FakeNode) -> None:
    node.gates[b"a"] = trio.Event()
    limits = Limits(message_bytes=10_000)
    async with serving(path, node, limits=limits):
        client = await connect(path)
        await client.send(put(A, "AAAA" * 1000) * 9)
        await wait_all_tasks_blocked()
        assert len(node.proposals) == 3
        node.gates[b"a"].set()
        for _ in range(9):
            assert error_name(await client.receive()) is None


async def test_calls_may_come_in_any_pieces(path: Path, node: FakeNode) -> None:
    async with serving(path, node):
        client = await connect(path)
        data = put(A) + call_bytes(VERSION) + put(B)
        for byte in data:
            await client.send(bytes([byte]))
            await trio.testing.wait_all_tasks_blocked()
        for _ in range(3):
            assert error_name(await client.receive()) is None


async def test_oneway_calls_are_done_and_not_answered(path: Path, node: FakeNode) -> None:
    async with serving(path, node):
        client = await connect(path)
        await client.send(put(A, oneway=True) * 100)
        await client.send(call_bytes("io.raftd.KV.Nope", oneway=True))
        await client.send(call_bytes(READ_LOG, {"follow": True}, oneway=True, more=True))
        assert (await client.call(VERSION))["parameters"]["node"] == "node1"
        await wait_all_tasks_blocked()
        assert node.answered == 100


async def test_calls_continue_when_their_client_hangs_up(path: Path, node: FakeNode) -> None:
    node.gates[b"a"] = trio.Event()
    async with serving(path, node):
        client = await connect(path)
        await client.send(put(A, oneway=True) * 3 + put(A))
        await client.close()
        await wait_all_tasks_blocked()
        node.gates[b"a"].set()
        await wait_all_tasks_blocked()
        assert node.answered == 4


async def test_a_client_that_stops_sending_still_gets_its_replies(
    path: Path, node: FakeNode
) -> None:
    """socat does this at the end of its input."""
    async with serving(path, node):
        client = await connect(path)
        await client.send(put(A) + put(B))
        await client.stream.send_eof()
        assert error_name(await client.receive()) is None
        assert error_name(await client.receive()) is None
        assert await client.receive() is None


async def test_upgrade_is_refused(path: Path, node: FakeNode) -> None:
    async with serving(path, node):
        client = await connect(path)
        reply = await client.call(VERSION, upgrade=True)
        assert reply == {
            "error": protocol.METHOD_NOT_IMPLEMENTED,
            "parameters": {"method": VERSION},
        }
        assert error_name(await client.call(VERSION, upgrade=False)) is None


async def test_errors_of_calls_leave_the_connection_open(path: Path, node: FakeNode) -> None:
    async with serving(path, node):
        client = await connect(path)
        assert error_name(await client.call("io.raftd.KV.Nope")) == "MethodNotFound"
        assert error_name(await client.call("org.example.Nope")) == "InterfaceNotFound"
        assert error_name(await client.call(PUT, {"key": 5})) == "InvalidParameter"
        assert error_name(await client.call(GET, {"key": A})) == "NotFound"
        assert error_name(await client.call(READ_LOG, {"follow": True})) == "ExpectedMore"
        await client.send(b'{"method":"%s","parameters":null,"more":null}\0' % VERSION.encode())
        assert error_name(await client.receive()) is None


@pytest.mark.parametrize(
    "call", [put(), call_bytes(READ_LOG, {"follow": True}, more=True)], ids=["call", "stream"]
)
async def test_a_closed_connection_needs_no_garbage_collector(
    path: Path, node: FakeNode, autojump_clock: MockClock, call: bytes
) -> None:
    """It searches all objects of ten thousand connections so rarely that cycles would pile up."""
    node.append()
    gc.collect()
    gc.disable()
    try:
        before = count_connections()
        async with serving(path, node):
            client = await connect(path)
            await client.send(call)
            await client.receive()
            assert count_connections() == before + 1
            await client.close()
            await trio.sleep(10)
            assert count_connections() == before
    finally:
        gc.enable()


def count_connections() -> int:
    return sum(isinstance(each, Connection) for each in gc.get_objects())

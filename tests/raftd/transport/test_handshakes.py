"""Connections that stay silent or end early cost nothing for long."""

import gc
import os
import random
import socket
import struct
from contextlib import AsyncExitStack, suppress

import pytest
import trio

from raftd.transport import acceptor, server, streams
from raftd.transport.link import Link
from tests.raftd.transport.keys import client_context, key_of
from tests.raftd.transport.raw_client import (
    HOSTILE,
    as_member,
    connect,
    echo,
    receive_exactly,
    until_closed,
)
from tests.raftd.transport.wire import REQ_HELLO, eventually, frame, pair, port_of, transport, until
from tests.support.certificates import needs_openssl

pytestmark = [pytest.mark.system, needs_openssl]

HALF_A_HELLO = b"\x16\x03\x01\x02\x00\x01\x00"


async def test_a_caller_that_does_not_finish_the_handshake_is_disconnected(monkeypatch, caplog):
    async with pair() as (a, b):
        link = b._dialer("a").link
        monkeypatch.setattr(acceptor, "HANDSHAKE_TIMEOUT", 0.05)
        with trio.fail_after(20):
            for data in (b"", REQ_HELLO[:1], HALF_A_HELLO):
                async with await connect(port_of(a)) as stranger:
                    await stranger.send_all(data)
                    await until_closed(stranger)
            async with await as_member(a) as without_greeting:
                await until_closed(without_greeting)
        assert caplog.text.count("not complete the handshake, the latest from 127.0.0.1") == 3
        assert link.is_open


async def test_a_caller_that_has_finished_the_handshake_may_be_silent(mock_clock):
    mock_clock.rate = 1
    async with pair() as (_, b):
        mock_clock.jump(1000)
        await trio.sleep(0.01)
        assert await b.call("a", b"x", 5) == b"x"


async def test_nng_closes_silent_connections_without_tls():
    async with transport(echo) as node, await connect(port_of(node)) as stranger:
        with trio.fail_after(60):
            await until_closed(stranger)


async def test_a_host_with_many_unfinished_handshakes_loses_only_its_own(monkeypatch):
    monkeypatch.setattr(acceptor, "HANDSHAKE_TIMEOUT", 1000)
    async with pair() as (a, _), await as_member(a) as slow, AsyncExitStack() as stack:
        strangers = [
            await stack.enter_async_context(
                await trio.open_tcp_stream("127.0.0.1", port_of(a), local_address="127.0.0.2")
            )
            for _ in range(acceptor.MAX_HANDSHAKES + 10)
        ]
        with trio.fail_after(20):
            for stranger in strangers[:11]:
                await until_closed(stranger)
            await slow.send_all(REQ_HELLO + frame(b"x"))
            assert (await receive_exactly(slow, 21)).endswith(frame(b"x"))


@pytest.mark.parametrize("name", ["another protocol", "no request id", "too large"])
async def test_a_member_that_breaks_the_protocol_is_disconnected(name):
    async with pair() as (a, b), await as_member(a) as stream:
        await stream.send_all(HOSTILE[name])
        with trio.fail_after(20):
            await until_closed(stream)
        assert await b.call("a", b"x", 5) == b"x"


async def test_a_member_that_never_reads_its_responses_is_disconnected(monkeypatch):
    monkeypatch.setattr(server, "SEND_TIMEOUT", 0.05)
    async with pair() as (a, _), await as_member(a) as stream:
        await stream.send_all(REQ_HELLO)
        with trio.fail_after(30), pytest.raises(trio.BrokenResourceError):
            while True:
                await stream.send_all(frame(bytes(1 << 20)))


def open_files():
    return len(os.listdir("/proc/self/fd"))  # noqa: PTH208


async def abort(port, context, dice):
    """Connect, and hang up at some point, with or without a reset."""
    data = REQ_HELLO + frame(b"x")
    with socket.create_connection(("127.0.0.1", port)) as plain:
        plain.setsockopt(
            socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", dice.randrange(2), 0)
        )
        if dice.random() < 0.85:
            plain.send(HALF_A_HELLO[: dice.randrange(8)])
            await trio.lowlevel.checkpoint()
            return
        with streams.wrap_tls(plain, context) as sock, suppress(OSError):
            await streams.handshake(sock)
            await streams.send(sock, data[: dice.choice([0, 3, 8, 8, 12, 99, 99])])
            await streams.receive(sock, dice.choice([0, 8, 8]))


@pytest.mark.parametrize("count", [200, 10_000])
async def test_aborted_connections_leave_nothing_behind(count):
    dice, context = random.Random(1), client_context(key_of("b"))
    async with pair() as (a, b):
        before = open_files()
        for _ in range(count):
            await abort(port_of(a), context, dice)
        nng = a._server._socket
        tables = (a._server.links, a._server.connections, nng._listeners, nng._pipes)
        await until(lambda: open_files() <= before)
        await until(lambda: all(len(each) == 1 for each in tables))
        gc.collect()
        assert sum(type(each) is Link for each in gc.get_objects()) < 20
        assert await b.call("a", b"x", 5) == b"x"


async def test_peers_that_are_removed_while_they_connect_leave_nothing_behind():
    async with pair() as (a, b):
        before = open_files()
        for turns in range(60):
            b.remove_peer("a")
            b.set_peer("a", a.address)
            for _ in range(turns // 2):
                await trio.lowlevel.checkpoint()
        await eventually(lambda: b.call("a", b"x", 5))
        await until(lambda: open_files() <= before)

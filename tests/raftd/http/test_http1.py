"""HTTP/1.1, and what all connections have in common."""

import random
import re

import pytest

from raftd.http.exchange import TEXT
from tests.raftd.http.wire import MiB, Server, damaged, pass_time, post

CHUNKED = b"POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nab\r\n0\r\n\r\n"


async def test_pipelined_requests_are_answered_in_order(scheduler):
    async with Server(scheduler) as server:
        answer = await server.connect().ask(b"".join(post(b"<%d>" % n) for n in range(600)))
        assert re.findall(rb"<(\d+)>", answer) == [b"%d" % n for n in range(600)]


async def test_a_request_may_arrive_byte_by_byte(scheduler):
    async with Server(scheduler) as server:
        wire = server.connect()
        answers = [await wire.ask(bytes([byte])) for byte in CHUNKED]
        assert answers[-1].endswith(b"Content-Length: 2\r\n\r\nab")


async def test_expect_continue_head_and_http_1_0_are_supported(scheduler):
    async with Server(scheduler) as server:
        wire = server.connect()
        assert b" 100 " in await wire.ask(post(b"a", extra=b"Expect: 100-continue\r\n")[:-1])
        assert b" 200 " in await wire.ask(b"a")
        assert (await wire.ask(post(b"a").replace(b"POST", b"HEAD"))).endswith(b": 1\r\n\r\n")
        assert b" 200 " in await wire.ask(b"GET / HTTP/1.0\r\n\r\n")
        assert wire.is_closed


async def test_each_part_of_a_stream_is_a_chunk_and_a_hang_up_is_noticed(scheduler):
    async with Server(scheduler) as server:
        wire = server.connect()
        await wire.send(post(path=b"/keep"))
        (exchange,) = server.kept
        exchange.begin(200, TEXT)
        exchange.send(b"a")
        exchange.send(b"bc")
        assert (await wire.ask()).endswith(b"\r\n\r\n1\r\na\r\n2\r\nbc\r\n")
    assert exchange.is_gone


@pytest.mark.parametrize(
    ("sent", "status"),
    [
        pytest.param(b"\x16\x03\x01\x02\x00", b"400", id="tls"),
        pytest.param(post(extra=b"X: %s\r\n" % (b"x" * 50_000)), b"431", id="header"),
        pytest.param(post(bytes(3 * MiB)), b"413", id="body"),
    ],
)
async def test_bad_requests_get_an_error(scheduler, sent, status):
    async with Server(scheduler, message_bytes=MiB) as server:
        assert (await server.connect().ask(sent)).split()[1] == status
        assert server.peak < 1.1 * MiB


async def test_slow_and_silent_clients_are_closed_but_not_idle_ones(mock_clock, scheduler):
    async with Server(scheduler) as server:
        idle, silent, head, body = (server.connect() for _ in range(4))
        await idle.ask(post())
        await head.send(b"POST /")
        await body.send(post(bytes(99))[:-50])
        for _ in range(8):
            await pass_time(mock_clock, 10)
            await head.send(b"x")
            await body.send(b"x")
        assert await silent.ask() == b""
        assert b"timed out after 30 s" in await head.ask()
        assert b"timed out after 30 s" in await body.ask()
        assert b" 200 " in await idle.ask(post())
        assert len(server.budget.connections) == 1


async def test_a_client_that_does_not_read_costs_little_and_is_closed(mock_clock, scheduler):
    async with Server(scheduler) as server:
        await server.connect().send(post(path=b"/endless"))
        assert await server.connect().send(post(bytes(5000)) * 1000) > 3 * MiB
        assert server.used < MiB / 2
        await pass_time(mock_clock, 601)
        assert not server.budget.connections


async def test_large_requests_leave_memory_for_small_ones(scheduler):
    async with Server(scheduler, memory_bytes=4 * MiB) as server:
        answers = [await server.connect().ask(post(bytes(MiB))[:-1]) for _ in range(5)]
        assert [b" 503 " in each for each in answers] == [False, False, True, True, True]
        assert b" 200 " in await server.connect().ask(post(b"small"))


async def test_at_the_limit_unused_connections_are_closed_first_and_then_the_busiest_hosts(
    scheduler,
):
    async with Server(scheduler, connections=4) as server:
        old = [server.connect() for _ in range(4)]
        for wire in old:
            await wire.ask(post())
        for _ in range(20):
            server.connect("192.0.2.66")
        assert len(server.budget.connections) == 5
        assert await server.connect().ask(post()) == b""
        assert await server.connect("192.0.2.2").ask(post())
        assert [bool(await wire.ask(post())) for wire in old] == [False, True, True, True]


async def test_damaged_requests_do_no_harm(scheduler):
    dice, statuses = random.Random(1), set()
    for _ in range(200):
        async with Server(scheduler) as server:
            answer = await server.connect().ask(damaged(dice, post(b"abc") + CHUNKED))
            statuses.add(answer[9:12])
    assert statuses >= {b"200", b"400"}

"""HTTP/2, with the library h2 as the client."""

import random
import socket

import trio.testing
from h2.errors import ErrorCodes
from hyperframe.frame import ContinuationFrame, HeadersFrame, PingFrame, RstStreamFrame

from raftd.http.connection import EXCHANGE_BYTES
from raftd.http.exchange import TEXT
from tests.raftd.http.wire import MiB, Server, Streams, damaged, pass_time

GET = b"\x82\x86\x84\x01\x01x"
"""The headers of `GET http://x/` in HPACK."""


async def connected(server):
    client = Streams(server.connect())
    await client.settle()
    return client


async def test_a_response_may_end_with_trailers_before_its_request(scheduler):
    async with Server(scheduler) as server:
        client = await connected(server)
        stream = client.request("/keep", end=False)
        await client.settle()
        (exchange,) = server.kept
        exchange.begin(200, TEXT)
        for part in (b"a", b"b"):
            exchange.send(part)
            await client.settle()
        exchange.end(((b"last", b"word"),))
        await client.settle()
        assert (client.bodies[stream], client.headers[stream]["last"]) == (b"ab", "word")
        assert (client.resets, server.used) == ({stream: ErrorCodes.NO_ERROR}, 0)


async def test_many_large_requests_arrive_a_few_at_a_time(scheduler):
    async with Server(scheduler) as server:
        client = await connected(server)
        streams = [client.request("/", bytes(MiB)) for _ in range(20)]
        await client.settle()
        assert client.bodies == dict.fromkeys(streams, b"%d" % MiB)
        assert server.peak < 10 * MiB


async def test_a_stream_that_is_not_read_holds_up_no_other(mock_clock, scheduler):
    async with Server(scheduler) as server:
        client = await connected(server)
        unread = client.request("/endless")
        await client.settle()
        await pass_time(mock_clock, 3600)
        other = client.request("/", b"hello")
        client.h2.increment_flow_control_window(MiB, unread)
        await client.settle()
        assert (client.bodies[other], len(client.bodies[unread])) == (b"hello", MiB + 65535)
        assert server.used < MiB / 2


async def test_a_client_whose_unread_streams_fill_the_memory_is_closed(mock_clock, scheduler):
    async with Server(scheduler, memory_bytes=4 * MiB) as server:
        client, other = await connected(server), await connected(server)
        for _ in range(40):
            client.request("/endless")
        await client.settle()
        assert 2 * MiB < server.used < 2.1 * MiB
        await pass_time(mock_clock, 32)
        stream = other.request("/", b"hello")
        await other.settle()
        assert (other.bodies[stream], len(server.budget.connections)) == (b"hello", 1)


async def test_oversized_and_slow_requests_fail_alone(mock_clock, scheduler):
    async with Server(scheduler, message_bytes=100_000) as server:
        client = await connected(server)
        large, slow = client.request("/", bytes(MiB)), client.request("/", b"a", end=False)
        bomb = client.request("/", headers=[("x", "y" * 1000)] * 100)
        good = client.request("/", b"hello")
        await client.settle()
        await pass_time(mock_clock, 31)
        await client.settle()
        statuses = {stream: each[":status"] for stream, each in client.headers.items()}
        assert statuses == {large: "413", slow: "408", good: "200"}
        assert client.resets[bomb] == ErrorCodes.INTERNAL_ERROR


async def test_rapid_resets_start_no_work_and_end_the_connection(scheduler):
    handled = []
    async with Server(scheduler, handled.append) as server:
        client = await connected(server)
        for first in range(1, 200_000, 1000):
            frames = (
                HeadersFrame(n, GET, flags=["END_HEADERS"]).serialize()
                + RstStreamFrame(n, 8).serialize()
                for n in range(first, first + 1000, 2)
            )
            if await client.wire.send(b"".join(frames)):
                break
        assert (handled, server.budget.connections) == ([], {})


async def test_work_counts_against_the_budget_after_a_reset(scheduler):
    async with Server(scheduler, memory_bytes=20 * EXCHANGE_BYTES) as server:
        client = await connected(server)
        for _ in range(20):
            stream = client.request("/keep")
            await client.settle()
            if client.resets:
                break
            server.kept[-1].retain()
            client.reset(stream)
        assert client.resets == {stream: ErrorCodes.REFUSED_STREAM}
        for exchange in server.kept:
            exchange.release()


async def test_floods_of_pings_and_continuations_are_not_read(scheduler):
    async with Server(scheduler) as server:
        endless_headers = HeadersFrame(1, GET).serialize(), ContinuationFrame(1).serialize()
        for first, more in ((b"", PingFrame().serialize()), endless_headers):
            client = await connected(server)
            assert await client.wire.send(first + more * 300_000) > MiB


async def test_a_stop_lets_requests_finish(scheduler):
    async with Server(scheduler) as server:
        client = await connected(server)
        client.request("/keep")
        await client.settle()
        (exchange,) = server.kept
        exchange.connection.stop()
        await client.settle()
        assert client.goaway == ErrorCodes.NO_ERROR
        exchange.respond(200, TEXT, b"late")
        assert (await client.wire.ask()).endswith(b"late")
        assert client.wire.is_closed


async def test_damaged_frames_do_no_harm(scheduler):
    model = Streams(None)
    for path in ("/", "/endless", "/keep", "/"):
        model.h2.send_data(model.request(path), b"hello", end_stream=path == "/", pad_length=3)
    model.h2.send_headers(3, [("trailer", "x")], end_stream=True)
    model.reset(5)
    frames, dice, outcomes = model.h2.data_to_send(), random.Random(1), set()
    for _ in range(300):
        async with Server(scheduler) as server:
            wire, data, cut = server.connect(), damaged(dice, frames), dice.randrange(len(frames))
            answer = await wire.ask(data[:cut]) + await wire.ask(data[cut:])
            outcomes.add((b"hello" in answer, wire.is_closed))
    assert len(outcomes) == 4


async def test_requests_in_small_records_begin_together_but_not_too_many(scheduler):
    """A read returns one record, as with TLS."""
    begun, turns = [], []

    def end_turn():
        turns.append(len(begun) - sum(turns))

    def handle(exchange):
        begun.append(exchange)
        scheduler.soon(end_turn)

    async with Server(scheduler, handle, in_flight=200) as server:
        client = Streams(server.connect(kind=socket.SOCK_SEQPACKET))
        await client.settle()
        for _ in range(150):
            client.h2.end_stream(client.request("/", end=False))
            client.wire.socket.send(client.h2.data_to_send())
        await trio.testing.wait_all_tasks_blocked()
        assert turns == [128, 22]

"""Back pressure on streams, the limit on headers, and unusual clients."""

import socket

import pytest

from raftd.http.exchange import MAX_HEADER_BYTES, TEXT
from tests.raftd.http.wire import MiB, Server, Streams


@pytest.mark.parametrize("is_http2", [False, True])
async def test_a_stream_waits_for_its_handler(scheduler, is_http2):
    def handle(exchange):
        exchange.is_stream = True
        server.kept.append(exchange)

    async def push():
        nonlocal left
        if is_http2:
            await streams.settle()
        else:
            left = left[len(left) - await wire.send(left) :]

    async with Server(scheduler, handle, message_bytes=MiB // 4) as server:
        wire, taken = server.connect(), 0
        left = b"POST / HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n" % MiB + bytes(MiB)
        streams = Streams(wire)
        streams.request("/", bytes(MiB))
        while taken < MiB:
            await push()
            (exchange,) = server.kept
            assert exchange.problem is None
            assert 0 < len(exchange.body) < 128 << 10
            taken += len(exchange.body)
            exchange.consume(len(exchange.body))


@pytest.mark.parametrize(("more", "status"), [(-100, b"200"), (0, b"431"), (12_000, b"431")])
async def test_the_limit_on_headers_holds_however_they_arrive(scheduler, more, status):
    request = b"GET / HTTP/1.1\r\nHost: x\r\nX: %s\r\n\r\n" % (b"x" * (MAX_HEADER_BYTES + more))
    async with Server(scheduler) as server:
        for cut in (10, 16_000):
            wire = server.connect()
            answer = await wire.ask(request[:cut]) + await wire.ask(request[cut:])
            assert answer.split()[1] == status


async def test_connect_is_refused(scheduler):
    async with Server(scheduler) as server:
        answer = await server.connect().ask(b"CONNECT / HTTP/1.1\r\nHost: x\r\n\r\n")
        assert answer.startswith(b"HTTP/1.1 501 ")


@pytest.mark.parametrize("method", [b"GET", b"POST"])
async def test_only_a_get_is_answered_after_the_client_has_stopped_sending(scheduler, method):
    async with Server(scheduler) as server:
        wire = server.connect()
        await wire.send(b"%s /keep HTTP/1.1\r\nHost: x\r\n\r\n" % method)
        wire.socket.shutdown(socket.SHUT_WR)
        await wire.ask()
        server.kept[0].respond(200, TEXT, b"ok")
        assert (await wire.ask()).endswith(b"ok") == (method == b"GET")
        assert wire.is_closed

"""A client that sends raw bytes to a transport, and the invalid bytes that it sends."""

from __future__ import annotations

import random

import trio

from tests.raftd.transport.keys import client_context, key_of
from tests.raftd.transport.wire import MAX_BYTES, REQ_HELLO, frame, port_of


async def echo(request: bytes) -> bytes:
    return request


async def connect(port: int) -> trio.SocketStream:
    return await trio.open_tcp_stream("127.0.0.1", port)


async def receive_exactly(stream: trio.SocketStream, count: int) -> bytes:
    data = b""
    while len(data) < count:
        more = await stream.receive_some(count - len(data))
        assert more, "closed"
        data += more
    return data


async def until_closed(stream: trio.SocketStream) -> None:
    try:
        while await stream.receive_some(65536):
            pass
    except trio.BrokenResourceError:
        pass


HOSTILE = {
    "nothing": b"",
    "http": b"GET / HTTP/1.1\r\nHost: x\r\n\r\n",
    "zeros": bytes(10_000),
    "half a hello": REQ_HELLO[:5],
    "another protocol": b"\0SP\0\0\x20\0\0",
    "another version": b"\0SP\1\0\x30\0\0",
    "no request id": REQ_HELLO + b"\0\0\0\0\0\0\0\3abc",
    "empty message": REQ_HELLO + bytes(8),
    "endless routing": REQ_HELLO + (4000).to_bytes(8, "big") + b"\0\0\0\1" * 1000,
    "too large": REQ_HELLO + (MAX_BYTES + 100).to_bytes(8, "big") + b"x" * 1000,
    "far too large": REQ_HELLO + b"\xff" * 8 + b"x" * 1000,
    "announced, not sent": REQ_HELLO + (MAX_BYTES).to_bytes(8, "big") + b"x",
    "half a request": REQ_HELLO + frame(b"x" * 100)[:50],
    "empty request": REQ_HELLO + frame(b""),
    "random": REQ_HELLO + random.Random(1).randbytes(5000),
}


async def as_member(node):
    return trio.SSLStream(
        await connect(port_of(node)), client_context(key_of("b")), https_compatible=True
    )

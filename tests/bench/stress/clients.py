"""Groups of clients that repeat one call: `Socket`, `Grpc` and `Json`.

Each group has `connections`, with `depth` calls in flight on each. `request` returns the parameters
for a call number. Clients reconnect after any error, and only count the responses.
"""

import asyncio
import itertools
import json
from collections.abc import Callable
from contextlib import closing, suppress
from dataclasses import dataclass

import grpc
from google.protobuf import json_format

from raftd.etcd.method import Kind
from raftd.etcd.methods import HEALTH, METHODS, grpc_path
from tests.raftd.etcd.clients import b64

ETCD_METHODS = {method.name: method for method in METHODS + HEALTH}
PAUSE_S = 0.1


def to_json(value):
    return json.dumps(value, default=b64).encode()


@dataclass
class Clients:
    method: str
    request: Callable[[int], dict] = lambda _: {}
    connections: int = 1
    depth: int = 1
    stream: bool = False
    variants: int = 1
    """How many different requests are encoded in advance."""
    responses: int = 0
    errors: int = 0

    def prepare(self):
        encoded = [self._encode(self.request(number)) for number in range(self.variants)]
        self._requests = itertools.cycle(encoded)

    async def run(self, target):
        async def insist():
            while True:
                with suppress(OSError, EOFError):
                    await self._use_connection(target)
                await asyncio.sleep(PAUSE_S)

        await asyncio.gather(*(insist() for _ in range(self.connections)))


class Socket(Clients):
    def _encode(self, parameters):
        name = self.method if self.method.startswith("org.") else f"io.raftd.{self.method}"
        return to_json({"method": name, "parameters": parameters, "more": self.stream}) + b"\0"

    async def _use_connection(self, target):
        reader, writer = await asyncio.open_unix_connection(target.socket, limit=1 << 20)
        with closing(writer):
            writer.writelines([*itertools.islice(self._requests, self.depth)])
            while data := await reader.read(1 << 20):
                count, errors = data.count(0), data.count(b'{"error"')
                self.responses += count
                self.errors += errors
                if not self.stream:
                    writer.writelines([*itertools.islice(self._requests, count)])
                elif errors:
                    return


class Json(Clients):
    """`method` may also be the path of a page. A stream sends `depth` requests in its body."""

    def _encode(self, request):
        if self.method.startswith("/"):
            return f"GET {self.method} HTTP/1.1\r\nHost: x\r\n\r\n".encode()
        path, body = ETCD_METHODS[self.method].paths.split()[0], to_json(request) * self.depth
        head = f"POST /v3/{path} HTTP/1.1\r\nHost: x\r\nContent-Length: {len(body)}\r\n\r\n"
        return head.encode() + body

    async def _use_connection(self, target):
        reader, writer = await asyncio.open_connection("127.0.0.1", target.port, limit=1 << 20)
        with closing(writer):
            writer.write(next(self._requests))
            while data := await reader.read(1 << 20):
                if data.startswith(b"HTTP/1.1 "):
                    self.responses += 1
                    self.errors += not data.startswith(b"HTTP/1.1 200")
                    writer.write(b"" if self.stream else next(self._requests))


class Grpc(Clients):
    """A `stream` sends `depth` requests in one call, and then only reads."""

    def _encode(self, request):
        message = ETCD_METHODS[self.method].request()
        return json_format.Parse(to_json(request), message).SerializeToString()

    async def _use_connection(self, target):
        options = {
            "grpc.max_receive_message_length": -1,
            "grpc.enable_http_proxy": 0,
            "grpc.use_local_subchannel_pool": 1,
        }
        address = f"127.0.0.1:{target.port}"
        async with grpc.aio.insecure_channel(address, [*options.items()]) as channel:
            calls = 1 if self.stream else self.depth
            await asyncio.gather(*(self._repeat(channel) for _ in range(calls)))

    async def _repeat(self, channel):
        method = ETCD_METHODS[self.method]
        while True:
            try:
                if method.kind in {Kind.QUICK, Kind.TASK}:
                    await channel.unary_unary(grpc_path(method))(next(self._requests))
                    self.responses += 1
                    continue
                requests = itertools.islice(self._requests, self.depth if self.stream else 1)
                async for _ in channel.stream_stream(grpc_path(method))(requests):
                    self.responses += 1
            except grpc.RpcError:
                self.responses += 1
                self.errors += 1
                await asyncio.sleep(PAUSE_S)

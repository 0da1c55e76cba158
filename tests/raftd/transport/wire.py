"""A TCP proxy that causes faults, and the first bytes of nng's wire protocol."""

from __future__ import annotations

import math
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

import trio

from raftd.config.credentials import Credentials
from raftd.scheduler.future import Future
from raftd.scheduler.scheduler import Scheduler
from raftd.transport.transport import Transport, Unreachable
from tests.raftd.transport.keys import key_of, listing

SCHEME = "tcp"
"""The default. The fixture `each_scheme` changes it."""
MAX_BYTES = 2 << 20
REQ_HELLO = b"\0SP\0\0\x30\0\0"
"""The first bytes from a Req0 socket (SP over TCP: RFC draft sp-tcp-mapping; 0x30 is REQ)."""


def frame(payload: bytes, request_id: int = 1) -> bytes:
    """A request in the wire format: length, request id with its top bit set, payload."""
    return (
        (len(payload) + 4).to_bytes(8, "big")
        + (request_id | 0x80000000).to_bytes(4, "big")
        + payload
    )


@asynccontextmanager
async def transport(
    handler: Callable[[bytes], Awaitable[bytes | None]],
    listen: str | None = None,
    *,
    receivers: int = 8,
    connections: int = 64,
    credentials: Credentials | None = None,
    allow_plaintext: bool = True,
    senders=None,
    own_key=None,
    trust=None,
) -> AsyncIterator[Transport]:
    """A transport that serves. `senders` gets the sender of each request."""
    if SCHEME != "tcp":
        own_key, trust = key_of("a"), listing("a")
    async with Scheduler().open() as scheduler:
        opened = Transport(
            scheduler,
            f"{SCHEME}://127.0.0.1:0" if listen is None else listen,
            max_message_bytes=MAX_BYTES,
            receivers=receivers,
            max_connections=connections,
            credentials=credentials,
            allow_plaintext=allow_plaintext,
            own_key=own_key,
        )
        if trust is not None:
            opened.set_trust(trust)

        def handle(request: bytes, certified) -> Future[bytes | None]:
            if senders is not None:
                senders.append(certified)
            return scheduler.in_task(handler, request, failures=(Exception,))

        try:
            async with trio.open_nursery() as nursery:
                await nursery.start(opened.serve, handle)
                yield opened
                nursery.cancel_scope.cancel()
        finally:  # an open pynng context raises when it is collected, which fails a later test
            with trio.CancelScope(shield=True):
                await opened.aclose()


@asynccontextmanager
async def caller(*, allow_plaintext: bool = True) -> AsyncIterator[Transport]:
    """A transport that only calls."""
    async with transport(_silent, "", allow_plaintext=allow_plaintext) as opened:
        yield opened


async def _echo(request):
    return request


def member(name, trust, handler=_echo, listen="tls+tcp://127.0.0.1:0", **settings):
    """A transport with a self-signed certificate."""
    return transport(handler, listen, trust=trust, **{"own_key": key_of(name), **settings})


@asynccontextmanager
async def pair(**settings_of_a):
    """The members a and b. b is connected to a."""
    async with member("a", listing("b"), **settings_of_a) as a, member("b", listing("a")) as b:
        b.set_peer("a", a.address)
        await eventually(lambda: b.call("a", b"x", 5))
        yield a, b


async def until(condition):
    with trio.fail_after(20):
        while not condition():  # noqa: ASYNC110 - nothing tells
            await trio.sleep(0.002)


async def trouble(client, name, address):
    """Why a new connection to this peer fails, or None if it works."""
    client.remove_peer(name)
    client.set_peer(name, address)
    dialer = client._dialer(name)
    await dialer.diagnose()
    await until(lambda: dialer.is_connected or dialer.trouble)
    return client._peers[name].trouble


async def _silent(request: bytes) -> None:
    del request


async def eventually(attempt: Callable[[], Awaitable[bytes]]) -> bytes:
    """The first response. It takes a moment until there is a connection."""
    with trio.fail_after(20):
        while True:
            try:
                return await attempt()
            except Unreachable:
                await trio.sleep(0.005)


class Proxy:
    """Forwards connections to `port`, until a test changes that."""

    def __init__(self, port: int) -> None:
        self.port = port
        self.address = ""
        self.accepted = 0
        self.frozen: Callable[[int], bool] = lambda number: False
        """True if the connection with this number, from 1, must forward nothing."""
        self.rate = math.inf
        """Bytes per second, in each direction of each connection."""
        self._thawed = trio.Event()
        self._scopes: dict[int, trio.CancelScope] = {}

    def cut(self) -> None:
        """Close every connection."""
        for scope in self._scopes.values():
            scope.cancel()

    def thaw(self) -> None:
        self.frozen = lambda number: False
        self._thawed.set()
        self._thawed = trio.Event()

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
        self.address = f"{SCHEME}://127.0.0.1:{listeners[0].socket.getsockname()[1]}"
        task_status.started()
        await trio.serve_listeners(self._connection, listeners)

    async def _connection(self, near: trio.SocketStream) -> None:
        self.accepted += 1
        number = self.accepted
        with trio.CancelScope() as scope:
            self._scopes[number] = scope
            try:
                far = await trio.open_tcp_stream("127.0.0.1", self.port)
                async with far, trio.open_nursery() as nursery:
                    nursery.start_soon(self._forward, number, near, far, scope)
                    nursery.start_soon(self._forward, number, far, near, scope)
            except* (OSError, trio.BrokenResourceError, trio.ClosedResourceError):
                pass
        del self._scopes[number]

    async def _forward(
        self,
        number: int,
        source: trio.SocketStream,
        target: trio.SocketStream,
        scope: trio.CancelScope,
    ) -> None:
        while True:
            while self.frozen(number):
                await self._thawed.wait()
            data = await source.receive_some(8192)
            await trio.sleep(len(data) / self.rate)
            while self.frozen(number):
                await self._thawed.wait()
            if not data:
                scope.cancel()
                return
            await target.send_all(data)


@asynccontextmanager
async def proxy(port: int) -> AsyncIterator[Proxy]:
    opened = Proxy(port)
    async with trio.open_nursery() as nursery:
        await nursery.start(opened.run)
        yield opened
        nursery.cancel_scope.cancel()


def probes_per_reconnection() -> int:
    """Without TLS, a probe precedes each connection except the first."""
    return int(SCHEME == "tcp")


def port_of(opened: Transport) -> int:
    return int(opened.address.rpartition(":")[2])

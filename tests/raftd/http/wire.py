"""`Server`: a listener with a few pages, and clients that reach it over socket pairs."""

import socket
from collections import defaultdict
from contextlib import suppress

import h2.config
import h2.connection
import h2.events
import trio
import trio.testing

from raftd.api.base.limits import Limits
from raftd.http.connection import Client
from raftd.http.exchange import TEXT
from raftd.http.http2 import Http2
from raftd.http.listener import Listener

MiB = 1 << 20
AUTHORITY = "http://x:2379"
"""Against the rules, as from etcdctl 3.4."""


class Server:
    """At the end of `with`, the clients leave, and all memory must be free again."""

    def __init__(self, scheduler, handler=None, listener=None, **limits):
        self.listener = listener or Listener(
            scheduler, handler or self.handle, Limits(**limits), Http2
        )
        self.budget = self.listener.budget
        self.kept = []
        self.peak = 0
        self._sockets = []

    async def __aenter__(self):
        return self

    async def __aexit__(self, kind, *_):
        for each in self._sockets:
            each.close()
        await trio.testing.wait_all_tasks_blocked()
        left = len(self.budget.connections), self.used
        self.listener.disconnect(lambda _: True)
        assert kind or left == (0, 0)

    @property
    def used(self):
        return self.budget.limits.memory_bytes - self.budget.memory.free

    def handle(self, exchange):
        def echo():
            self.peak = max(self.peak, self.used)
            if exchange.problem:
                exchange.refuse(*exchange.problem)
            elif exchange.is_complete:
                body = bytes(exchange.body)
                exchange.respond(200, TEXT, body if len(body) < MiB else b"%d" % len(body))
            else:
                exchange.expect_more()

        def pour():
            while exchange.has_room and exchange.send(bytes(10_000)):
                pass
            if not exchange.is_gone:
                exchange.when_room(pour)

        if exchange.path == b"/endless":
            exchange.begin(200, TEXT)
            pour()
        elif exchange.path == b"/keep":
            self.kept.append(exchange)
        else:
            exchange.on_input = echo
            echo()

    def connect(self, host="192.0.2.1", kind=socket.SOCK_STREAM):
        ours, theirs = socket.socketpair(type=kind)
        ours.setblocking(False)
        self._sockets.append(ours)
        self.listener.add(theirs, Client(host, "192.0.2.9", False))
        return Wire(ours)


class Wire:
    def __init__(self, sock):
        self.socket = sock
        self.is_closed = False

    async def send(self, data):
        """Returns how many bytes the server did not take."""
        data = memoryview(data)
        await trio.testing.wait_all_tasks_blocked()
        with suppress(BlockingIOError, ConnectionError):
            while data:
                data = data[self.socket.send(data) :]
                await trio.testing.wait_all_tasks_blocked()
        return len(data)

    async def ask(self, data=b""):
        """Send, and return all that the server says."""
        await self.send(data)
        answer = b""
        with suppress(BlockingIOError):
            with suppress(ConnectionError):
                while part := self.socket.recv(MiB):
                    answer += part
                    await trio.testing.wait_all_tasks_blocked()
            self.is_closed = True
        return answer


class Streams:
    """A client of HTTP/2. It opens no window again, except the connection's."""

    def __init__(self, wire):
        self.wire = wire
        self.h2 = h2.connection.H2Connection(h2.config.H2Configuration(header_encoding="ascii"))
        self.h2.initiate_connection()
        self.h2.increment_flow_control_window(1 << 30)
        self.headers = defaultdict(dict)
        self.bodies = defaultdict(bytes)
        self.resets = {}
        self.goaway = None
        self._unsent = {}

    def request(self, path, body=b"", *, end=True, headers=()):
        stream = self.h2.get_next_available_stream_id()
        start = [
            (":method", "POST"),
            (":scheme", "http"),
            (":authority", AUTHORITY),
            (":path", path),
        ]
        self.h2.send_headers(stream, [*start, *headers])
        self.write(stream, body, end=end)
        return stream

    def write(self, stream, body, *, end=False):
        self._unsent[stream] = memoryview(body), end

    def reset(self, stream):
        self._unsent.pop(stream, None)
        self.h2.reset_stream(stream)

    async def settle(self):
        while True:
            self._write_frames()
            sent = self.h2.data_to_send()
            answer = await self.wire.ask(sent)
            if not (sent or answer):
                return
            for event in self.h2.receive_data(answer):
                match event:
                    case h2.events.ResponseReceived() | h2.events.TrailersReceived():
                        self.headers[event.stream_id].update(event.headers)
                    case h2.events.DataReceived():
                        self.bodies[event.stream_id] += event.data
                    case h2.events.StreamReset():
                        self.resets[event.stream_id] = event.error_code
                        self._unsent.pop(event.stream_id, None)
                    case h2.events.ConnectionTerminated():
                        self.goaway = event.error_code
                        return

    def _write_frames(self):
        for stream, (body, end) in list(self._unsent.items()):
            size = min(self.h2.local_flow_control_window(stream), 16384)
            if len(body) <= size:
                self.h2.send_data(stream, bytes(body), end_stream=end)
                del self._unsent[stream]
            elif size:
                self.h2.send_data(stream, bytes(body[:size]))
                self._unsent[stream] = body[size:], end


def post(body=b"", path=b"/", extra=b""):
    head = b"POST %s HTTP/1.1\r\nHost: x\r\n%sContent-Length: %d\r\n\r\n"
    return head % (path, extra, len(body)) + body


async def pass_time(clock, seconds):
    for step in (1, seconds - 1):
        clock.jump(step)
        await trio.testing.wait_all_tasks_blocked()


def damaged(dice, data):
    """`data` with a few bytes changed, removed or repeated."""
    data = bytearray(data)
    for _ in range(dice.randint(1, 3)):
        start = dice.randrange(len(data) + 1)
        part = slice(start, start + dice.choice([1, 1, 1, 4, 20]))
        data[part] = dice.choice([b"", dice.randbytes(len(data[part])), data[part] * 2])
    return bytes(data)

"""`Call`: one call of an etcd method, in either protocol. grpc.py and gateway.py add the encodings.

A quick handler passes a `PendingResult` to `Call.answer`, which needs no task. Other handlers are
coroutines, and are canceled when the client disconnects. A handler fails by raising an exception.
"""

from __future__ import annotations

import logging
import math
import re
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from typing import Any, ClassVar, TypeVar

import trio

from raftd.api.base.access import Caller
from raftd.api.base.pending_result import PendingResult
from raftd.api.metrics.requests import OK
from raftd.etcd import status
from raftd.etcd.messages import Message
from raftd.etcd.method import Kind, Method
from raftd.etcd.page_queue import Ticket
from raftd.etcd.port_interface import PortInterface
from raftd.etcd.status import Failure, Grpc, GrpcStatus, invalid, status_of
from raftd.http.exchange import NO_MEMORY, Exchange
from raftd.http.output import Pieces
from raftd.scheduler.future import Future
from raftd.scheduler.wake_queue import Signal

log = logging.getLogger("raftd.etcd")

T = TypeVar("T")
MAX_REQUEST_BYTES = 3 << 19
"""1.5 MiB, etcd's default limit."""
MAX_STREAMED_BYTES = 16 << 10
"""The size limit for one request in a stream. The largest such request contains two keys."""
OUT_OF_MEMORY = GrpcStatus(Grpc.UNAVAILABLE, f"raftd: {NO_MEMORY}")
_TIMEOUT = re.compile(rb"([0-9]{1,18})([HMSmun])")
_SECONDS = {b"H": 3600, b"M": 60, b"S": 1, b"m": 1e-3, b"u": 1e-6, b"n": 1e-9}
_CALLS_OF_TASK = 4
"""The scheduling cost of one step of a task, measured in quick calls."""


class Call(ABC):
    """The state of one call, from its headers to its final status."""

    PROTOCOL: ClassVar[str]
    """The protocol's label in the request metrics."""
    HAS_LEADER: ClassVar[bytes]
    """The header with which a client asks for an error while there is no leader."""
    MAX_RESPONSE_BYTES: ClassVar[int | None]
    """None if a response has no limit, and can begin before its length is known."""
    deadline = math.inf
    """The scheduler time at which the client's `grpc-timeout` expires. It cancels `spawn` tasks."""
    size = 0
    """The size of the request in bytes. Set only for writes, for the `Gate`."""
    is_rejected = False
    """The call was ended because this node cannot apply entries. The client is expected to retry on
    another node, so it keeps its place in a lock queue."""
    on_done: Callable[[], object] | None = None
    """Releases the call's share of the `Gate`. None if the call holds none."""
    ticket: Ticket
    """Set only while a large response is streamed."""

    def __init__(
        self, port: PortInterface[Call], exchange: Exchange, method: Method, caller: Caller
    ) -> None:
        self.port = port
        self.api = port.api
        self.arrived = port.scheduler.now
        self.exchange = exchange
        exchange.is_stream = method.kind is Kind.STREAM
        self.method = method
        self.caller = caller
        """Initially the identity of the connection. `Callers` replaces it after a valid token."""
        self.timeout = port.timeout
        """The timeout in seconds for each call to raftd.api."""

    # ---- protocol-specific encoding

    @staticmethod
    @abstractmethod
    def encode(message: Message) -> bytes: ...

    @staticmethod
    @abstractmethod
    def merge(first: bytes, second: bytes | memoryview) -> bytes:
        """Combine the fields of two encoded messages into one. `first` must not be empty."""

    @staticmethod
    @abstractmethod
    def join(parts: list[Pieces]) -> Pieces:
        """Concatenate encoded messages that each contain only the same repeated field."""

    @staticmethod
    @abstractmethod
    def nest(kind: Message, field: str, inner: Pieces) -> Pieces:
        """Return an encoded message of type `kind` that contains only `inner`, in `field`."""

    @abstractmethod
    def begin_response(self, size: int) -> None:
        """Begin the only response. The caller sends its bytes through `exchange`, then calls `end`.
        `size` must be exact unless MAX_RESPONSE_BYTES is None."""

    @abstractmethod
    def _next_request(self) -> tuple[Message, int] | None:
        """Decode the first message in the body, and return it with its encoded length.

        Return None if the message is incomplete. Raises Failure."""

    @abstractmethod
    def _respond(self, encoded: Pieces) -> bool: ...

    @abstractmethod
    def _send(self, encoded: Pieces) -> bool: ...

    @abstractmethod
    def _end(self, outcome: GrpcStatus) -> None: ...

    def end(self, outcome: GrpcStatus) -> None:
        """End a stream, or any call with an error."""
        if not self.exchange.is_gone:
            self.api.metrics.requests[self.PROTOCOL][status.RESULTS[outcome.code]] += 1
        self._end(outcome)

    # ---- starting the call

    @property
    def needs_leader(self) -> bool:
        return self.exchange.headers.get(self.HAS_LEADER) == b"true"

    def begin(self) -> None:
        if (timeout := self.exchange.headers.get(b"grpc-timeout")) is not None:
            if (match := _TIMEOUT.fullmatch(timeout)) is None:
                self.fail(invalid("grpc-timeout must be digits followed by H, M, S, m, u or n"))
                return
            seconds = int(match[1]) * _SECONDS[match[2]]
            self.deadline = self.port.scheduler.now + seconds
            self.timeout = min(self.timeout, seconds)
        if self.needs_leader and self.api.endpoints.leader is None:
            self.end(status.NO_LEADER)
        elif self.method.kind is Kind.STREAM:
            self.spawn(self._run)
        elif not self.exchange.is_gone:
            self._take_request()

    def _take_request(self) -> None:
        exchange = self.exchange
        exchange.on_input = exchange.waiting_since = None
        if exchange.problem:
            self.fail(_failure(*exchange.problem))
        elif not exchange.is_complete:
            exchange.expect_more()
            exchange.on_input = self._more_input
        elif not exchange.has_room:  # a serializable read would build its response immediately
            exchange.on_input = self._take_request
            exchange.when_room(exchange.notify_later)
        elif self.method.writes:
            self.size = len(exchange.body)
            self.port.gate.enter(self)
        else:
            self.dispatch()

    def _more_input(self) -> None:
        if self.exchange.is_complete or self.exchange.problem:
            self._take_request()

    def dispatch(self) -> None:
        """Decode the call's single request and pass it to the handler."""
        try:
            request = self._only_request()
            if self.method.kind is Kind.QUICK:
                self.method.handler(self, request)
            else:
                self.spawn(partial(self._run, request))
        except Exception as error:
            self.fail(error)
            self.leave_gate()

    def leave_gate(self) -> None:
        on_done, self.on_done = self.on_done, None
        if on_done is not None:
            on_done()

    def _only_request(self) -> Message:
        found = self._next_request()
        if found is None:
            raise invalid("the request has no complete message")
        self.exchange.body.clear()  # it still counts against the budget, for the decoded request
        return found[0]

    # ---- quick handlers

    def answer(self, answer: PendingResult[T], then: Callable[[Call, T], object]) -> None:
        """Call `then` with the answer's value once it is available. `then` must send the reply."""
        self.exchange.retain()
        if self.on_done is None:  # a call that holds up others at the gate must not wait for room
            answer.future.recipient = self.exchange
        answer.future.when_done(partial(self._answered, answer.decode, then))

    def _answered(
        self, decode: Callable[[Any], T], then: Callable[[Call, T], object], done: Future[Any]
    ) -> None:
        try:
            if not self.exchange.is_gone:
                then(self, decode(done.result()))
        except Exception as error:
            self.fail(error)
        self.exchange.release()
        self.leave_gate()

    def reply(self, response: Message) -> None:
        self.reply_encoded(self.encode(response))

    def reply_encoded(self, *pieces: bytes | memoryview) -> None:
        if self._respond([*pieces]):
            self.api.metrics.requests[self.PROTOCOL][OK] += 1
        else:
            self.end(self.no_memory_for(sum(map(len, pieces))))

    def no_memory_for(self, size: int) -> GrpcStatus:
        if size <= self.exchange.connection.limits.memory_bytes // 2:
            return OUT_OF_MEMORY
        text = f"raftd: the response is too large ({size} bytes); set a limit in the request"
        return GrpcStatus(Grpc.RESOURCE_EXHAUSTED, text)

    def fail(self, error: Exception) -> None:
        log.debug("%s of %s failed: %s", self.method.name, self.caller.client, error)
        self.end(status_of(error))
        error.__traceback__ = None  # or the request would wait for the garbage collector

    # ---- handlers that are coroutines

    def spawn(self, work: Callable[[], Awaitable[object]]) -> None:
        """Run `work` in a task, which is canceled at the deadline or when the exchange closes."""
        if self.exchange.is_gone:
            self.leave_gate()
            return
        scope = trio.CancelScope(deadline=self.deadline)
        self.exchange.on_close = partial(self.port.wakeups.add, scope.cancel)
        self.exchange.retain()
        self.port.scheduler.in_task(self.paced, self._supervise, work, scope)

    async def paced(self, work: Callable[..., Coroutine[Any, Any, None]], *args: object) -> None:
        """Run one of this call's tasks: see `Poller.paced`."""
        connection = self.exchange.connection
        await connection.poller.paced(connection.owner, work(*args))

    async def _supervise(
        self, work: Callable[[], Awaitable[object]], scope: trio.CancelScope
    ) -> None:
        try:
            with scope:
                await self.turn()
                await work()
            if scope.cancelled_caught:
                self.end(status.DEADLINE)
        except Exception as error:
            self.fail(error)
        finally:
            self.exchange.release()
            self.leave_gate()

    async def _run(self, *request: Message) -> None:
        if self.method.kind is Kind.TASK:
            self.reply(await self.method.handler(self, *request))
            return
        with self.port.long_lived(self):
            await self.method.handler(self, *request)
        self.end(status.OK)

    async def turn(self, calls: int = _CALLS_OF_TASK) -> None:
        """Wait for this client's turn in the event loop. `calls` is the cost, in quick calls."""
        connection = self.exchange.connection
        await connection.poller.turn(connection.owner, calls)

    def receive_now(self) -> Message | None:
        """Return the stream's next request if it has arrived, or else None. Raises Failure."""
        exchange = self.exchange
        if exchange.problem:
            raise _failure(*exchange.problem)
        if exchange.body and (found := self._next_request()) is not None:
            exchange.consume(found[1])
            return found[0]
        if exchange.body:
            if exchange.is_complete:
                raise invalid("the request stream ends in the middle of a message")
            exchange.expect_more()
        return None

    async def receive(self) -> Message | None:
        """Wait for the stream's next request, or return None at its end. Raises Failure."""
        await self.turn()
        while (request := self.receive_now()) is None and not self.exchange.is_complete:
            news = trio.Event()
            self.exchange.on_input = news.set
            await news.wait()
        return request

    async def room(self) -> None:
        """Wait until the response can buffer more data. Raises Failure if the client is gone."""
        while not self.exchange.has_room:
            if self.exchange.is_gone:
                raise Failure(status.STOPPED)
            room = Signal(self.port.wakeups)
            self.exchange.when_room(room.set)
            await room.wait()

    def send_now(self, *pieces: bytes | memoryview) -> None:
        """Send one response of a stream without waiting for room.

        If there is no memory for it, end the stream, so that a response is never skipped."""
        if not self._send([*pieces]):
            self.end(self.no_memory_for(sum(map(len, pieces))))

    async def send(self, response: Message) -> None:
        await self.room()
        self.send_now(self.encode(response))


def _failure(http_status: int, text: str) -> Failure:
    if http_status == 413:
        return Failure(status.TOO_LARGE)
    return Failure(GrpcStatus(Grpc.UNAVAILABLE, f"raftd: {text}"))

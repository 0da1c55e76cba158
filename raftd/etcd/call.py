"""One call of a method, in either protocol: `Call`. grpc.py and gateway.py add the encodings.

A quick handler passes an `Answer` to `Call.answer`, which takes no task. Other handlers are
coroutines, and are cancelled when the client leaves. A handler fails by raising an exception.
"""

from __future__ import annotations

import logging
import math
import re
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING, Any, ClassVar, TypeVar

import trio

from raftd.api.access import Caller
from raftd.api.answer import Answer
from raftd.api.metrics.requests import OK
from raftd.etcd import status
from raftd.etcd.messages import Message
from raftd.etcd.method import Kind, Method
from raftd.etcd.status import Failure, Grpc, Status, invalid, status_of
from raftd.http.exchange import NO_MEMORY, Exchange
from raftd.http.output import Pieces
from raftd.scheduler.crowd import Signal
from raftd.scheduler.promise import Promise

if TYPE_CHECKING:
    from raftd.etcd.port import Port

log = logging.getLogger("raftd.etcd")

T = TypeVar("T")
MAX_REQUEST_BYTES = 3 << 19
MAX_STREAMED_BYTES = 16 << 10
"""Of a request in a stream. The largest has two keys."""
OUT_OF_MEMORY = Status(Grpc.UNAVAILABLE, f"raftd: {NO_MEMORY}")
_TIMEOUT = re.compile(rb"([0-9]{1,18})([HMSmun])")
_SECONDS = {b"H": 3600, b"M": 60, b"S": 1, b"m": 1e-3, b"u": 1e-6, b"n": 1e-9}
_CALLS_OF_TASK = 4
"""A step of a task takes as long as so many quick calls."""


class Call(ABC):
    PROTOCOL: ClassVar[str]
    HAS_LEADER: ClassVar[bytes]
    """The header with which a client asks for an error while there is no leader."""
    MAX_RESPONSE_BYTES: ClassVar[int | None]
    """None if a response has no limit, and can begin before its length is known."""
    deadline = math.inf
    size = 0
    """Of the request."""
    is_sent_away = False
    """It was ended because this node cannot apply. The client should go on at another."""
    on_done: Callable[[], object] | None = None
    """Gives its place in the `Gate` to the next call."""

    def __init__(self, port: Port, exchange: Exchange, method: Method, caller: Caller) -> None:
        self.port = port
        self.api = port.api
        self.exchange = exchange
        exchange.is_stream = method.kind is Kind.STREAM
        self.method = method
        self.caller = caller
        self.timeout = port.timeout
        """Seconds for each call of raftd.api."""

    # ---- what each protocol does in its own way

    @staticmethod
    @abstractmethod
    def encode(message: Message) -> bytes: ...

    @staticmethod
    @abstractmethod
    def merge(first: bytes, second: bytes | memoryview) -> bytes:
        """One encoded message with the fields of two. The first has some."""

    @staticmethod
    @abstractmethod
    def join(parts: list[Pieces]) -> Pieces:
        """One encoded message from several that have nothing but the same repeated field."""

    @staticmethod
    @abstractmethod
    def nest(kind: Message, field: str, inner: Pieces) -> Pieces:
        """An encoded message of this kind that has nothing but `inner` in this field."""

    @abstractmethod
    def begin_response(self, size: int) -> None:
        """Begin the only response. The caller sends its bytes through `exchange`, then calls `end`.
        `size` must be exact unless MAX_RESPONSE_BYTES is None."""

    @abstractmethod
    def _next_request(self) -> tuple[Message, int] | None:
        """The message at the beginning of the body, and its length there. Raises Failure."""

    @abstractmethod
    def _respond(self, encoded: Pieces) -> bool: ...

    @abstractmethod
    def _send(self, encoded: Pieces) -> bool: ...

    @abstractmethod
    def _end(self, outcome: Status) -> None: ...

    def end(self, outcome: Status) -> None:
        """End a stream, or any call with an error."""
        if not self.exchange.is_gone:
            self.api.metrics.requests[self.PROTOCOL][status.RESULTS[outcome.code]] += 1
        self._end(outcome)

    # ---- the beginning

    @property
    def needs_leader(self) -> bool:
        return self.exchange.headers.get(self.HAS_LEADER) == b"true"

    def begin(self) -> None:
        if (timeout := self.exchange.headers.get(b"grpc-timeout")) is not None:
            if (match := _TIMEOUT.fullmatch(timeout)) is None:
                self.fail(invalid("grpc-timeout must be digits and one of H M S m u n"))
                return
            seconds = int(match[1]) * _SECONDS[match[2]]
            self.deadline = self.port.scheduler.now + seconds
            self.timeout = min(self.timeout, seconds)
        if self.method.needs_store and not self.api.endpoints.is_upgraded:
            self.spawn(self._begin_when_upgraded)
        else:
            self._begin()

    async def _begin_when_upgraded(self) -> None:
        """A new cluster needs a moment, and clients that were started with it should not fail."""
        with trio.move_on_after(self.timeout):
            await self.api.endpoints.until_upgraded()
            self.port.scheduler.soon(self._begin)
            return
        self.end(status.NOT_CAPABLE if self.api.endpoints.leader else status.NO_LEADER)

    def _begin(self) -> None:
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
        elif not exchange.has_room:  # a serializable read would make its response at once
            exchange.on_input = self._take_request
            exchange.when_room(exchange.tell_again)
        elif self.method.writes:
            self.size = len(exchange.body)
            self.port.gate.enter(self)
        else:
            self.dispatch()

    def _more_input(self) -> None:
        if self.exchange.is_complete or self.exchange.problem:
            self._take_request()

    def dispatch(self) -> None:
        """Pass the only request to the handler."""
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

    def answer(self, answer: Answer[T], then: Callable[[Call, T], object]) -> None:
        """Call `then` with the answer's value. It replies."""
        self.exchange.retain()
        if self.on_done is None:  # else others wait for this call, so it may not wait for room
            answer.promise.recipient = self.exchange
        answer.promise.when_done(partial(self._answered, answer.decode, then))

    def _answered(
        self, decode: Callable[[Any], T], then: Callable[[Call, T], object], done: Promise[Any]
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

    def no_memory_for(self, size: int) -> Status:
        if size <= self.exchange.connection.limits.memory_bytes // 2:
            return OUT_OF_MEMORY
        text = f"raftd: the response has {size} bytes, which is too many; set a limit"
        return Status(Grpc.RESOURCE_EXHAUSTED, text)

    def fail(self, error: Exception) -> None:
        log.debug("%s of %s failed: %s", self.method.name, self.caller.client, error)
        self.end(status_of(error))
        error.__traceback__ = None  # or the request would wait for the garbage collector

    # ---- handlers that are coroutines

    def spawn(self, work: Callable[[], Awaitable[object]]) -> None:
        """Run `work` until the client leaves, its deadline comes, or the port ends the call."""
        if self.exchange.is_gone:
            self.leave_gate()
            return
        scope = trio.CancelScope(deadline=self.deadline)
        self.exchange.on_close = partial(self.port.crowd.add, scope.cancel)
        self.exchange.retain()
        self.port.scheduler.in_task(self._supervise, work, scope)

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
        with self.port.lasting(self):
            await self.method.handler(self, *request)
        self.end(status.OK)

    async def turn(self, calls: int = _CALLS_OF_TASK) -> None:
        connection = self.exchange.connection
        await connection.poller.turn(connection.owner, calls)

    def receive_now(self) -> Message | None:
        """The next request of a stream, if it has arrived. Raises Failure."""
        exchange = self.exchange
        if exchange.problem:
            raise _failure(*exchange.problem)
        if exchange.body and (found := self._next_request()) is not None:
            exchange.consume(found[1])
            return found[0]
        if exchange.body:
            if exchange.is_complete:
                raise invalid("the request ends within a message")
            exchange.expect_more()
        return None

    async def receive(self) -> Message | None:
        """The next request of a stream, or None at their end. Raises Failure."""
        await self.turn()
        while (request := self.receive_now()) is None and not self.exchange.is_complete:
            news = trio.Event()
            self.exchange.on_input = news.set
            await news.wait()
        return request

    async def room(self) -> None:
        while not self.exchange.has_room:
            if self.exchange.is_gone:
                raise Failure(status.STOPPED)
            room = Signal(self.port.crowd)
            self.exchange.when_room(room.set)
            await room.wait()

    def send_now(self, *pieces: bytes | memoryview) -> None:
        """The stream ends if there is no memory: it never goes on without a response."""
        if not self._send([*pieces]):
            self.end(self.no_memory_for(sum(map(len, pieces))))

    async def send(self, response: Message) -> None:
        await self.room()
        self.send_now(self.encode(response))


def _failure(http_status: int, text: str) -> Failure:
    if http_status == 413:
        return Failure(status.TOO_LARGE)
    return Failure(Status(Grpc.UNAVAILABLE, f"raftd: {text}"))

"""One request and its response, in any version of HTTP: `Exchange`.

A listener calls its handler with each exchange when the headers have arrived. The body may come
later. The handler must not block. It responds, immediately or later, with `respond`, or with
`begin`, `send` and `end` or `abort`. These do nothing once the response has ended or the client has
disconnected.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable

from raftd.api.base.limits import MIN_QUOTA
from raftd.http.connection import Connection
from raftd.http.output import Pieces

Headers = tuple[tuple[bytes, bytes], ...]
"""Names are in lower case."""
TEXT: Headers = ((b"content-type", b"text/plain; charset=utf-8"),)
MAX_HEADER_BYTES = 16 << 10
BRIEF_BYTES = 2 << 10
"""EXCHANGE_BYTES already covers a response of this size. See `respond_briefly`."""
ROOM_BYTES = 256 << 10
"""A response with this many unsent bytes has no room for more."""
BACKLOG_BYTES = 32 << 10
"""The client of a stream must wait while this many of its bytes are unconsumed."""
NO_MEMORY = "the memory limit for clients of this port is reached; try again later"


class Exchange(ABC):
    """A request and its response. Implements `Recipient` (raftd.scheduler.future).

    `held` is the number of bytes that have already been taken from the budget for it."""

    is_complete = False
    """The whole request has arrived."""
    is_stream = False
    """The handler consumes the body as it comes, in messages of less than BACKLOG_BYTES."""
    has_begun = False
    is_gone = False
    """The response has ended, or the client no longer wants it."""
    problem: tuple[int, str] | None = None
    """The HTTP status and text to respond with if the rest of the body is being discarded."""
    waiting_since: float | None = None
    """The scheduler time since which a message has been incomplete. See `expect_more`."""
    unsent = 0
    on_input: Callable[[], object] | None = None
    """Called when `body`, `is_complete` or `problem` has changed."""
    on_close: Callable[[], object] | None = None
    _is_handled = False
    _users = 1
    """A reference count: one until `close`, plus one per `retain`. At 0, the budget is released."""

    def __init__(
        self,
        connection: Connection,
        method: bytes,
        path: bytes,
        headers: dict[bytes, bytes],
        held: int,
    ) -> None:
        self.connection = connection
        self.method = method
        self.path = path
        self.headers = headers
        self.body = bytearray()
        """The part of the request body that has arrived and has not been consumed."""
        self._held = held

    # ---- the request

    @property
    def is_backed_up(self) -> bool:
        return self.is_stream and len(self.body) >= BACKLOG_BYTES and not self.is_gone

    def expect_more(self) -> None:
        """Start the timeout for an incomplete message. `problem` is set if it expires."""
        if self.waiting_since is None:
            self.waiting_since = self.connection.scheduler.now

    def consume(self, size: int) -> None:
        """Remove a message from the beginning of `body`."""
        del self.body[:size]
        self.waiting_since = None
        self.hold(-size)

    def notify_later(self) -> None:
        """Call `on_input` in one of the connection's next turns."""
        if not self.is_gone:
            self.connection.unread[self] = None
            self.connection.resume()

    def hold(self, size: int) -> bool:
        """Count `size` bytes against the budget until the exchange is over; a negative size returns
        bytes. Return False if the budget is exhausted."""
        if not (self._users and self.connection.take(size)):
            return False
        self._held += size
        return True

    def retain(self) -> None:
        """Keep the exchange counted against the budget until `release`.

        Call this for work that continues if the client disconnects, so that a client cannot exceed
        the budget by resetting its requests."""
        self._users += 1

    def release(self) -> None:
        self._users -= 1
        if not self._users:
            self.connection.give_back(self._held)

    # ---- the response

    def respond(
        self, status: int, headers: Headers, body: bytes | Pieces, trailers: Headers = ()
    ) -> bool:
        """Send a whole response. Return False, and send nothing, if `body` exceeds the budget."""
        if not self.is_gone:
            if not isinstance(body, list):
                body = [body] if body else []
            if not self.reserve(sum(map(len, body))):
                return False
            self.has_begun = self.is_gone = True
            self._respond(status, headers, body, trailers)
        return True

    def respond_briefly(self, headers: Headers, body: bytes, trailers: Headers) -> None:
        """Send a 200 response with a body of 1 to BRIEF_BYTES, which always fits the budget."""
        self.respond(200, headers, body, trailers)

    def refuse(self, status: int, text: str) -> None:
        self.respond(status, TEXT, f"{text}\n".encode())

    def begin(self, status: int, headers: Headers) -> None:
        if not self.is_gone:
            self.has_begun = True
            self._begin(status, headers)

    def send(self, *pieces: bytes | memoryview) -> bool:
        """Send part of the body, or return False like `respond`. Wait for room between sends."""
        if not self.is_gone:
            if not self.reserve(sum(map(len, pieces))):
                return False
            self._send([*pieces])
        return True

    def end(self, trailers: Headers = ()) -> None:
        """End a response that has begun. Only HTTP/2 sends the trailers."""
        if not self.is_gone:
            self.is_gone = True
            self._end(trailers)

    def abort(self) -> None:
        """Abort a response that has begun, so that the client sees that it is incomplete."""
        if not self.is_gone:
            self.is_gone = True
            self._abort()

    @property
    def has_room(self) -> bool:
        if self.is_gone or self.unsent >= ROOM_BYTES:
            return False
        return self.connection.unsent < MIN_QUOTA or self.connection.has_room

    def when_room(self, resume: Callable[[], None]) -> None:
        if self.is_gone:
            resume()
        else:
            self.connection.blocked.setdefault(self, []).append(resume)

    def reserve(self, size: int) -> bool:
        """Count bytes as unsent. Return False if they do not fit, or if the exchange is gone.

        A caller that reserves bytes while building a response calls `unreserve` before `respond`.
        """
        if self.is_gone or not self.connection.queue(size):
            return False
        self.unsent += size
        return True

    def unreserve(self) -> None:
        self.sent(self.unsent)

    @abstractmethod
    def _respond(self, status: int, headers: Headers, body: Pieces, trailers: Headers) -> None: ...

    @abstractmethod
    def _begin(self, status: int, headers: Headers) -> None: ...

    @abstractmethod
    def _send(self, pieces: Pieces) -> None: ...

    @abstractmethod
    def _end(self, trailers: Headers) -> None: ...

    @abstractmethod
    def _abort(self) -> None: ...

    # ---- for the connection

    def received(self, data: bytes) -> None:
        if self.is_gone or self.problem:
            return
        limit = self.connection.limits.message_bytes
        if len(self.body) + len(data) > limit:
            self._fail(413, f"the request exceeds {limit} bytes")
        elif self.hold(len(data)):
            self.body += data
            self.connection.unread[self] = None
        else:
            self._fail(503, NO_MEMORY)

    def sent(self, size: int) -> None:
        self.unsent -= size
        self.connection.queue(-size)

    def notify(self, handler: Callable[[Exchange], object]) -> None:
        """Call `handler` the first time, and `on_input` for any later input."""
        if self.is_gone:
            return
        if not self._is_handled:
            self._is_handled = True
            handler(self)
        elif self.on_input is not None:
            self.on_input()

    def check(self, now: float) -> None:
        limit = self.connection.limits.message_timeout
        if self.waiting_since is not None and now - self.waiting_since > limit:
            self._fail(408, f"timed out after {limit:g} s waiting for the rest of the request")

    def _fail(self, status: int, text: str) -> None:
        self.problem = status, text
        self.consume(len(self.body))
        self.connection.unread[self] = None

    def close(self) -> None:
        self.is_gone = True
        if self.unsent:
            self.unreserve()
        on_close, self.on_close, self.on_input = self.on_close, None, None
        if on_close is not None:
            on_close()
        for resume in self.connection.blocked.pop(self, ()):
            resume()
        self.release()

"""HTTP/1.1, using h11: `Http1` is a connection's `HttpSession`, with one exchange at a time.

The response may begin before the request is complete, and each `send` is one chunk.
"""

from __future__ import annotations

from http import HTTPStatus
from typing import cast

import h11

from raftd.http.connection import EXCHANGE_BYTES, READ_BYTES, WRITE_BYTES, Connection
from raftd.http.exchange import MAX_HEADER_BYTES, NO_MEMORY, TEXT, Exchange, Headers
from raftd.http.output import Output, Pieces


class _Chunk:
    """Body data that h11 passes through without copying. h11 asks only for its length."""

    def __init__(self, pieces: Pieces) -> None:
        self.pieces = pieces

    def __len__(self) -> int:
        return sum(map(len, self.pieces))


class _Exchange(Exchange):
    session: Http1

    def consume(self, size: int) -> None:
        was_backed_up = self.is_backed_up
        super().consume(size)
        if was_backed_up and not self.is_backed_up:
            self.connection.resume()

    def _respond(self, status: int, headers: Headers, body: Pieces, trailers: Headers) -> None:
        self._begin(status, (*headers, (b"content-length", b"%d" % sum(map(len, body)))))
        self._send(body)
        self._end(trailers)

    def _begin(self, status: int, headers: Headers) -> None:
        self.session.send(_response(status, headers))

    def _send(self, pieces: Pieces) -> None:
        if any(pieces) and self.method != b"HEAD":
            self.session.send(h11.Data(cast("bytes", _Chunk(pieces))))

    def _end(self, trailers: Headers) -> None:
        self.session.send(h11.EndOfMessage())

    def _abort(self) -> None:
        self.connection.scheduler.soon(self.connection.close)


class Http1:
    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._h11 = h11.Connection(h11.SERVER, MAX_HEADER_BYTES)
        self._exchange: _Exchange | None = None
        self._output = Output()
        self._waiting_since: float | None = None
        """When the wait began for headers, or for the rest of a request that has its response."""
        self._is_stopping = False
        self._is_broken = False
        self._input_has_ended = False

    @property
    def is_busy(self) -> bool:
        return self._exchange is not None

    @property
    def is_over(self) -> bool:
        return self._is_broken or (self._is_stopping and not self.is_busy)

    @property
    def wants_input(self) -> bool:
        """Whether to read more. Reading continues during a response, to detect a disconnect."""
        if self._input_has_ended or (self._exchange is not None and self._exchange.is_backed_up):
            return False
        if self._exchange is not None and self._exchange.is_complete:
            return len(self._h11.trailing_data[0]) < READ_BYTES
        return not self.is_over

    def receive(self, data: bytes) -> None:
        self._h11.receive_data(data)
        self._parse()

    def end_input(self) -> None:
        """Close the connection, unless the client is still owed a response.

        Simple health checks half-close the socket after a GET or HEAD. Other requests can wait
        indefinitely, so for them the end of input is a disconnect, unless the response is complete.
        """
        self._input_has_ended = True
        exchange = self._exchange
        is_owed = (
            exchange is not None
            and exchange.is_complete
            and (exchange.is_gone or exchange.method in {b"GET", b"HEAD"})
        )
        if not is_owed:
            self._connection.close()

    def _parse(self) -> None:
        try:
            while not self.is_over and isinstance(event := self._h11.next_event(), h11.Event):
                if isinstance(event, h11.Request):
                    self._open(event)
                    continue
                assert self._exchange is not None
                if isinstance(event, h11.Data):
                    self._exchange.received(event.data)
                else:
                    self._exchange.is_complete = True
                    self._connection.unread[self._exchange] = None
                    if self._exchange.is_gone:
                        self._connection.flush_soon()
        except h11.RemoteProtocolError as error:
            self._reject(error.error_status_hint, f"invalid HTTP/1.1 request: {error!s:.100}")
        if self._exchange is None and self._h11.trailing_data[0]:
            self._wait()

    def _open(self, request: h11.Request) -> None:
        self._waiting_since = None
        headers = dict(request.headers)
        # h11 limits only headers whose end it has not seen yet.
        size = len(request.target) + sum(
            len(name) + len(text) + 4 for name, text in request.headers
        )
        if size > MAX_HEADER_BYTES:
            self._reject(431, f"the request headers exceed {MAX_HEADER_BYTES} bytes")
            return
        if request.method == b"CONNECT":
            self._reject(501, "CONNECT is not supported: this server is not a proxy")
            return
        held = EXCHANGE_BYTES + size + 128 * len(headers)
        if not self._connection.take(held):
            self._reject(503, NO_MEMORY)
            return
        self._exchange = _Exchange(self._connection, request.method, request.target, headers, held)
        self._exchange.session = self
        self._connection.unread[self._exchange] = None
        if self._h11.they_are_waiting_for_100_continue:
            self.send(h11.InformationalResponse(status_code=100, headers=[], reason="Continue"))

    def _wait(self) -> None:
        if self._waiting_since is None:
            self._waiting_since = self._connection.scheduler.now

    def send(self, event: h11.Event) -> None:
        for data in self._h11.send_with_data_passthrough(event) or ():
            pieces = data.pieces if isinstance(data, _Chunk) else (data,)
            for piece in pieces:
                self._output.extend(piece)
        self._connection.flush_soon()

    def take_output(self) -> bytes:
        exchange = self._exchange
        if exchange is not None and exchange.is_gone and not self._output:
            if exchange.is_complete:
                self._next_request()
            else:
                self._wait()
        data = self._output.take(WRITE_BYTES)
        if exchange is not None and exchange.has_begun:
            exchange.sent(max(0, exchange.unsent - len(self._output)))
        return data

    def _next_request(self) -> None:
        self.close()
        self._waiting_since = None
        if self._h11.our_state is self._h11.their_state is h11.DONE and not self._input_has_ended:
            self._h11.start_next_cycle()
            self._parse()
        else:
            self.stop()

    def check(self, now: float) -> None:
        limit = self._connection.limits.message_timeout
        if self._waiting_since is not None and now - self._waiting_since > limit:
            self._reject(408, f"timed out after {limit:g} s waiting for the rest of the request")
        elif self._exchange is not None:
            self._exchange.check(now)

    def _reject(self, status: int, text: str) -> None:
        if self._h11.our_state in {h11.IDLE, h11.SEND_RESPONSE}:
            body = f"{text}\n".encode()
            length = (b"content-length", b"%d" % len(body))
            self.send(_response(status, (*TEXT, length, (b"connection", b"close"))))
            self._output.extend(body)
        elif len(self._output) > WRITE_BYTES:
            self._output.clear()  # the budget no longer counts it
        self._is_broken = True
        self.close()
        self._connection.flush_soon()

    def stop(self) -> None:
        self._is_stopping = True

    def close(self) -> None:
        exchange, self._exchange = self._exchange, None
        if exchange is not None:
            exchange.close()


def _response(status: int, headers: Headers) -> h11.Response:
    """Build a response with capitalized header names, which some simple clients require."""
    usual = [(name.title(), value) for name, value in headers]
    return h11.Response(status_code=status, headers=usual, reason=HTTPStatus(status).phrase)

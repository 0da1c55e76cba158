"""HTTP/2, by libnghttp2: `Http2` is the `Session` of a connection, with an exchange per stream.

The library checks frames, does HPACK and flow control, and ends floods of control frames. Its
callbacks only take notes: handlers run after it has returned.

Each stream may send 64 KiB. Only a few at a time get a window for more, so many large requests on
one connection wait in the client's memory.
"""

from __future__ import annotations

import math
import struct
from ctypes import byref, c_void_p
from typing import Any

from raftd.http import nghttp2
from raftd.http.connection import WRITE_BYTES, Connection
from raftd.http.exchange import EXCHANGE_BYTES, MAX_HEADER_BYTES, Exchange, Headers
from raftd.http.output import Output

LARGE_STREAMS = 8
_LARGE_BYTES = 32 << 10
_LARGE_WINDOW = 1 << 20
_CONNECTION_WINDOW = 4 << 20
_FIELD_BYTES = 32  # what a header counts for besides its name and value: RFC 9113, 6.5.2


class _Stream(Exchange):
    session: Http2
    id: int
    output: Output
    trailers: Headers = ()
    is_deferred = False
    """The library has found `output` empty, and must be told of more."""
    uncredited = 0
    """Bytes that have arrived and were not given back to the stream's window."""
    stalled_since: float | None = None

    def consume(self, size: int) -> None:
        super().consume(size)
        if not (self.is_complete or self.is_gone) and self.uncredited:
            self.session.owed[self] = None
            self.connection.flush_soon()

    def _respond(self, status: int, headers: Headers, body: bytes, trailers: Headers) -> None:
        if (body or trailers) and self.method != b"HEAD":
            self._begin(status, headers)
            self.output.extend(body)
            self.trailers = trailers
        else:
            self._submit(status, headers, None)
            self.session.answered(self)

    def _begin(self, status: int, headers: Headers) -> None:
        self._submit(status, headers, _PROVIDER)

    def _submit(self, status: int, headers: Headers, provider: object) -> None:
        fields, count = nghttp2.fields(headers, status)
        nghttp2.submit_response(self.session.pointer, self.id, fields, count, provider)
        self.connection.flush_soon()

    def _send(self, data: bytes) -> None:
        self.output.extend(data)
        if self.is_deferred:
            self.is_deferred = False
            nghttp2.resume_data(self.session.pointer, self.id)
        self.connection.flush_soon()

    def _end(self, trailers: Headers) -> None:
        self.trailers = trailers
        self._send(b"")


class Http2:
    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.streams: dict[int, _Stream] = {}
        self.closed: list[_Stream] = []
        self.owed: dict[_Stream, None] = {}
        """Streams whose windows may have to be opened."""
        self.headers: dict[bytes, bytes] = {}
        """Those that are arriving. Blocks of headers are never interleaved."""
        self.header_bytes = 0
        self.newest_id = 0
        self.uncredited = 0
        self.wants_input = True
        self._large: set[_Stream] = set()
        self._answered_early: list[int] = []
        self._frame: Any = nghttp2.BYTES()
        self.pointer = c_void_p()
        if nghttp2.session_server_new2(byref(self.pointer), _CALLBACKS, self, _OPTIONS):
            raise MemoryError
        settings = struct.pack(
            "iIiI",
            *(nghttp2.SETTINGS_MAX_CONCURRENT_STREAMS, connection.limits.in_flight),
            *(nghttp2.SETTINGS_MAX_HEADER_LIST_SIZE, MAX_HEADER_BYTES),
        )
        nghttp2.submit_settings(self.pointer, 0, settings, 2)
        nghttp2.set_local_window_size(self.pointer, 0, 0, _CONNECTION_WINDOW)

    @property
    def is_busy(self) -> bool:
        return bool(self.streams)

    @property
    def is_over(self) -> bool:
        return not (self.wants_input and nghttp2.want_read(self.pointer))

    def receive(self, data: bytes) -> None:
        if nghttp2.mem_recv(self.pointer, data, len(data)) < 0:
            nghttp2.terminate_session(self.pointer, nghttp2.ENHANCE_YOUR_CALM)
            self.wants_input = False
        if self.uncredited >= _LARGE_BYTES:
            nghttp2.consume_connection(self.pointer, self.uncredited)
            self.uncredited = 0
        self._close_streams()
        self.connection.flush_soon()

    def open(self, stream_id: int) -> _Stream | None:
        headers, held = self.headers, EXCHANGE_BYTES + 3 * self.header_bytes
        if not self.connection.take(held):
            nghttp2.submit_rst_stream(self.pointer, 0, stream_id, nghttp2.REFUSED_STREAM)
            return None
        method, path = headers.get(b":method", b""), headers.get(b":path", b"")
        stream = self.streams[stream_id] = _Stream(self.connection, method, path, headers, held)
        stream.session, stream.id, stream.output = self, stream_id, Output()
        self.connection.news[stream] = None
        return stream

    def answered(self, stream: _Stream) -> None:
        """The library has the whole response. When that is sent, the client is told to stop
        sending: RFC 9113, 8.1."""
        if not stream.is_complete:
            self._answered_early.append(stream.id)

    def take_output(self) -> bytes:
        if self.owed:
            self._open_windows()
        frames, size, frame = [], 0, byref(self._frame)
        while size < WRITE_BYTES:
            length = nghttp2.mem_send(self.pointer, frame)
            if length > 0:
                frames.append(self._frame[:length])
                size += length
            elif length < 0:
                raise ConnectionAbortedError
            elif not self._answered_early:
                break
            elif (stream_id := self._answered_early.pop()) in self.streams:
                nghttp2.submit_rst_stream(self.pointer, 0, stream_id, nghttp2.NO_ERROR)
        self._close_streams()
        return b"".join(frames)

    def _open_windows(self) -> None:
        self._large = {each for each in self._large if len(each.body) >= _LARGE_BYTES}
        for stream in list(self.owed):
            if len(stream.body) >= _LARGE_BYTES and stream not in self._large:
                if len(self._large) >= LARGE_STREAMS:
                    stream.waiting_since = None  # it is not the client that is slow
                    continue
                self._large.add(stream)
                stream.expect_more()
                nghttp2.set_local_window_size(self.pointer, 0, stream.id, _LARGE_WINDOW)
            nghttp2.consume_stream(self.pointer, stream.id, stream.uncredited)
            stream.uncredited = 0
            del self.owed[stream]

    def _close_streams(self) -> None:
        while self.closed:
            stream = self.closed.pop()
            self.owed.pop(stream, None)
            self._large.discard(stream)
            stream.output.clear()
            stream.close()

    def check(self, now: float) -> None:
        """A stream that is not read does no harm as long as there is room for the others."""
        patience = math.inf if self.connection.has_room else self.connection.patience
        for stream in self.streams.values():
            stream.check(now)
            if not (stream.output or stream.is_gone):
                continue
            if stream.stalled_since is None:
                stream.stalled_since = now
            elif now - stream.stalled_since > patience:
                # Clients of gRPC reconnect and resume after this, but not after a reset.
                self.connection.close()
                return

    def stop(self) -> None:
        last = nghttp2.get_last_proc_stream_id(self.pointer)
        nghttp2.submit_goaway(self.pointer, 0, last, nghttp2.NO_ERROR, None, 0)

    def close(self) -> None:
        self.closed += self.streams.values()
        self.streams.clear()
        self._close_streams()
        nghttp2.session_del(self.pointer)


# ---- The library's callbacks. They must not raise.


def _on_begin_headers(_: int, _frame: int, session: Http2) -> int:
    session.headers, session.header_bytes = {}, 0
    return 0


def _on_header(
    _: int,
    _frame: int,
    name: bytes,
    size: int,
    value: bytes,
    more: int,
    _flags: int,
    session: Http2,
) -> int:
    session.header_bytes += size + more + _FIELD_BYTES
    if session.header_bytes > MAX_HEADER_BYTES:
        return nghttp2.ERR_TEMPORAL_CALLBACK_FAILURE
    session.headers[name] = value
    return 0


def _on_frame(_: int, address: int, session: Http2) -> int:
    frame = nghttp2.FrameHeader.from_address(address)
    if frame.type > nghttp2.HEADERS:
        return 0
    stream = session.streams.get(frame.stream_id)
    if stream is None and frame.type == nghttp2.HEADERS and frame.stream_id > session.newest_id:
        session.newest_id = frame.stream_id
        stream = session.open(frame.stream_id)
    if stream is None:
        return 0
    if frame.flags & nghttp2.FLAG_END_STREAM:
        stream.is_complete = True
        session.connection.news[stream] = None
        session.owed.pop(stream, None)
    elif stream.uncredited:
        session.owed[stream] = None
    return 0


def _on_data(_: int, _flags: int, stream_id: int, data: Any, size: int, session: Http2) -> int:
    session.uncredited += size
    if (stream := session.streams.get(stream_id)) is not None:
        stream.uncredited += size
        stream.received(data[:size])
    return 0


def _on_close(_: int, stream_id: int, _error: int, session: Http2) -> int:
    if (stream := session.streams.pop(stream_id, None)) is not None:
        stream.is_gone = True
        session.closed.append(stream)
    return 0


def _read(
    _: int, stream_id: int, buffer: int, most: int, flags: Any, _source: int, session: Http2
) -> int:
    stream = session.streams[stream_id]
    data = stream.output.take(most)
    if stream.is_gone and not stream.output:
        if stream.trailers:
            flags[0] = nghttp2.DATA_FLAG_EOF | nghttp2.DATA_FLAG_NO_END_STREAM
            nghttp2.submit_trailer(session.pointer, stream_id, *nghttp2.fields(stream.trailers))
        else:
            flags[0] = nghttp2.DATA_FLAG_EOF
        session.answered(stream)
    elif not data:
        stream.is_deferred = True
        return nghttp2.ERR_DEFERRED
    size = len(data)
    nghttp2.memmove(buffer, data, size)
    stream.sent(size)
    stream.stalled_since = None
    return size


_OPTIONS = nghttp2.options()
_PROVIDER = byref(nghttp2.DataProvider(None, nghttp2.READ(_read)))
_CALLBACKS = nghttp2.callbacks(
    on_begin_headers=_on_begin_headers,
    on_header=_on_header,
    on_frame_recv=_on_frame,
    on_data_chunk_recv=_on_data,
    on_stream_close=_on_close,
)

"""HTTP/2, using libnghttp2: `Http2` is a connection's `HttpSession`, with one exchange per stream.

The library validates frames, implements HPACK and flow control, and stops floods of control frames.
Its callbacks only record what happened: handlers run after the library has returned.

Each stream may send 64 KiB. Only a few streams at a time get a larger window, so many large
requests on one connection wait in the client's memory. If a stream's handler falls behind, the
messages of that stream also wait in the client's memory.
"""

from __future__ import annotations

import math
import struct
from ctypes import byref, c_void_p
from functools import partial
from typing import Any

from raftd.http import nghttp2
from raftd.http.connection import EXCHANGE_BYTES, WRITE_BYTES, Connection
from raftd.http.exchange import MAX_HEADER_BYTES
from raftd.http.stream import Stream

LARGE_STREAMS = 8
_LARGE_BYTES = 32 << 10
_LARGE_WINDOW = 1 << 20
_CONNECTION_WINDOW = 4 << 20
_FIELD_BYTES = 32  # what a header counts for besides its name and value: RFC 9113, 6.5.2


class Http2:
    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.streams: dict[int, Stream] = {}
        self.closed: list[Stream] = []
        self.owed: dict[Stream, None] = {}
        """Streams whose windows may have to be opened."""
        self.headers: dict[bytes, bytes] = {}
        """The header block that is being received. Header blocks are never interleaved."""
        self.header_bytes = 0
        self.newest_id = 0
        self.uncredited = 0
        """Received bytes that have not been credited back to the connection's window."""
        self.wants_input = True
        self._large: set[Stream] = set()
        """The streams that may currently send a large request: at most LARGE_STREAMS."""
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

    def end_input(self) -> None:
        self.connection.close()

    def open(self, stream_id: int) -> Stream | None:
        headers = self.headers
        held = EXCHANGE_BYTES + 3 * self.header_bytes
        if not self.connection.take(held):
            nghttp2.submit_rst_stream(self.pointer, 0, stream_id, nghttp2.REFUSED_STREAM)
            return None
        method = headers.get(b":method", b"")
        path = headers.get(b":path", b"")
        stream = self.streams[stream_id] = Stream(self.connection, method, path, headers, held)
        stream.session = self
        stream.id = stream_id
        self.connection.unread[stream] = None
        return stream

    def answered(self, stream: Stream) -> None:
        """Record that the library has the whole response. If the request is incomplete, the client
        is told to stop sending once the response is sent (RFC 9113, 8.1)."""
        if not stream.is_complete:
            self._answered_early.append(stream.id)

    def take_output(self) -> bytes:
        if self.owed:
            self._open_windows()
        frames = bytearray()
        frame = self._frame
        send = partial(nghttp2.mem_send, self.pointer, byref(frame))
        while len(frames) < WRITE_BYTES:
            if (length := send()) > 0:
                frames += frame[:length]
            elif length < 0:
                raise ConnectionAbortedError
            elif not self._answered_early:
                break
            elif (stream_id := self._answered_early.pop()) in self.streams:
                nghttp2.submit_rst_stream(self.pointer, 0, stream_id, nghttp2.NO_ERROR)
        self._close_streams()
        return bytes(frames)

    def _open_windows(self) -> None:
        self._large = {each for each in self._large if len(each.body) >= _LARGE_BYTES}
        for stream in list(self.owed):
            if stream.is_backed_up:
                del self.owed[stream]  # until its handler consumes something
                continue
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
            stream.close()

    def check(self, now: float) -> None:
        """Enforce the time limits. An unread stream is tolerated while the others have room."""
        write_timeout = math.inf if self.connection.has_room else self.connection.write_timeout
        for stream in self.streams.values():
            stream.check(now)
            if not (stream.output or stream.is_gone):
                continue
            if stream.stalled_since is None:
                stream.stalled_since = now
            elif now - stream.stalled_since > write_timeout:
                # gRPC clients reconnect and resume after this, but not after a stream reset.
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
    session.headers = {}
    session.header_bytes = 0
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
    kind = frame.type
    stream_id = frame.stream_id
    if kind > nghttp2.HEADERS:
        return 0
    stream = session.streams.get(stream_id)
    if stream is None:
        if kind != nghttp2.HEADERS or stream_id <= session.newest_id:
            return 0
        session.newest_id = stream_id
        if (stream := session.open(stream_id)) is None:
            return 0
    if frame.flags & nghttp2.FLAG_END_STREAM:
        stream.is_complete = True
        session.connection.unread[stream] = None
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


_OPTIONS = nghttp2.options()
_CALLBACKS = nghttp2.callbacks(
    on_begin_headers=_on_begin_headers,
    on_header=_on_header,
    on_frame_recv=_on_frame,
    on_data_chunk_recv=_on_data,
    on_stream_close=_on_close,
)

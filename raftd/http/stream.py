"""`Stream`: an HTTP/2 exchange. It hands its response to libnghttp2, which pulls the body."""

from __future__ import annotations

from ctypes import byref, c_void_p
from typing import Any, Protocol

from raftd.http import nghttp2
from raftd.http.exchange import Exchange, Headers
from raftd.http.output import Output, Pieces

_NO_OUTPUT = Output()
"""The placeholder shared by all streams that have not begun a response. It stays empty."""


class _Session(Protocol):
    """What a stream uses of its `Http2` session."""

    pointer: c_void_p
    streams: dict[int, Stream]
    owed: dict[Stream, None]

    def answered(self, stream: Stream) -> None: ...


class Stream(Exchange):
    """`Http2.open` sets `session` and `id`."""

    session: _Session
    id: int
    output = _NO_OUTPUT
    brief = b""
    """The unsent rest of a brief response, which does not use `output`."""
    trailers: Headers = ()
    is_deferred = False
    """The library found `output` empty, and must be resumed when there is more."""
    uncredited = 0
    """Received bytes that have not been credited back to the stream's window."""
    stalled_since: float | None = None
    """When `Http2.check` first saw the response pending. Reset whenever data is sent."""

    def consume(self, size: int) -> None:
        super().consume(size)
        if not (self.is_complete or self.is_gone) and self.uncredited:
            self.session.owed[self] = None
            self.connection.flush_soon()

    def respond_briefly(self, headers: Headers, body: bytes, trailers: Headers) -> None:
        if not self.is_gone:
            self.has_begun = self.is_gone = True
            self.brief = body
            self.trailers = trailers
            self._submit(200, headers, _PROVIDER)

    def _respond(self, status: int, headers: Headers, body: Pieces, trailers: Headers) -> None:
        if (body or trailers) and self.method != b"HEAD":
            self._begin(status, headers)
            for piece in body:
                self.output.extend(piece)
            self.trailers = trailers
        else:
            self._submit(status, headers, None)
            self.session.answered(self)

    def _begin(self, status: int, headers: Headers) -> None:
        self.output = Output()
        self._submit(status, headers, _PROVIDER)

    def _submit(self, status: int, headers: Headers, provider: object) -> None:
        fields, count = nghttp2.fields(headers, status)
        nghttp2.submit_response(self.session.pointer, self.id, fields, count, provider)
        self.connection.flush_soon()

    def _send(self, pieces: Pieces) -> None:
        assert self.output is not _NO_OUTPUT, "a response begins before it has a body"
        for piece in pieces:
            self.output.extend(piece)
        if self.is_deferred:
            self.is_deferred = False
            nghttp2.resume_data(self.session.pointer, self.id)
        self.connection.flush_soon()

    def _end(self, trailers: Headers) -> None:
        self.trailers = trailers
        self._send([])

    def _abort(self) -> None:
        nghttp2.submit_rst_stream(self.session.pointer, 0, self.id, nghttp2.INTERNAL_ERROR)
        self.connection.flush_soon()

    def close(self) -> None:
        self.output = _NO_OUTPUT
        self.brief = b""
        super().close()


def _read(
    _: int, stream_id: int, buffer: int, most: int, flags: Any, _source: int, session: _Session
) -> int:
    """Copy response data into the library's buffer. As a C callback, this must not raise."""
    stream = session.streams[stream_id]
    if data := stream.brief:
        data, stream.brief = data[:most], data[most:]
        is_last = not stream.brief
    else:
        data = stream.output.take(most)
        is_last = stream.is_gone and not stream.output
        stream.sent(len(data))
    if is_last:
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
    stream.stalled_since = None
    return size


_PROVIDER = byref(nghttp2.DataProvider(None, nghttp2.READ(_read)))

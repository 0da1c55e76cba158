"""gRPC on HTTP/2: `GrpcCall`.

Each message has a five-byte prefix: a compression flag and the length. The status is in the
trailers, or in the headers if there is no message.
"""

from __future__ import annotations

import string
import struct
from urllib.parse import quote

from google.protobuf.message import DecodeError

from raftd.api.metrics.requests import OK
from raftd.etcd import status
from raftd.etcd.call import MAX_REQUEST_BYTES, MAX_STREAMED_BYTES, Call
from raftd.etcd.messages import Message
from raftd.etcd.method import Kind
from raftd.etcd.status import Failure, Grpc, GrpcStatus, invalid
from raftd.http.exchange import BRIEF_BYTES, Headers
from raftd.http.output import Pieces

CONTENT_TYPE = b"application/grpc"
_PREFIX = struct.Struct(">BI")
_HEADERS: Headers = ((b"content-type", CONTENT_TYPE),)
_OK: Headers = ((b"grpc-status", b"0"),)
_UNESCAPED = " " + string.punctuation.replace("%", "")
_MAX_TEXT = 500
_HAS_LENGTH = 2
"""Protobuf's wire type for a message."""
_COMPRESSED = GrpcStatus(Grpc.UNIMPLEMENTED, "raftd: compression is not supported; turn it off")


class GrpcCall(Call):
    PROTOCOL = "grpc"
    HAS_LEADER = b"hasleader"
    MAX_RESPONSE_BYTES = 2**31 - 1  # protobuf's limit for a message

    @staticmethod
    def encode(message: Message) -> bytes:
        encoded: bytes = message.SerializeToString()
        return encoded

    @staticmethod
    def merge(first: bytes, second: bytes | memoryview) -> bytes:
        return first + second

    @staticmethod
    def join(parts: list[Pieces]) -> Pieces:
        return [piece for part in parts for piece in part]

    @staticmethod
    def nest(kind: Message, field: str, inner: Pieces) -> Pieces:
        number = kind.DESCRIPTOR.fields_by_name[field].number
        return [_varint(number << 3 | _HAS_LENGTH) + _varint(sum(map(len, inner))), *inner]

    def _next_request(self) -> tuple[Message, int] | None:
        body = self.exchange.body
        if len(body) < _PREFIX.size:
            return None
        is_compressed, length = _PREFIX.unpack_from(body)
        if is_compressed:
            raise Failure(_COMPRESSED)
        if length > (MAX_STREAMED_BYTES if self.method.kind is Kind.STREAM else MAX_REQUEST_BYTES):
            raise Failure(status.TOO_LARGE)
        end = _PREFIX.size + length
        if len(body) < end:
            return None
        try:
            return self.method.request.FromString(bytes(body[_PREFIX.size : end])), end
        except DecodeError:
            name = self.method.name
            raise invalid(
                f"the message is not a valid {name} request, or is nested too deeply"
            ) from None

    def reply(self, response: Message) -> None:
        encoded = response.SerializeToString()
        if (size := len(encoded)) > BRIEF_BYTES - _PREFIX.size:
            self.reply_encoded(encoded)
        else:
            self.exchange.respond_briefly(_HEADERS, _PREFIX.pack(0, size) + encoded, _OK)
            self.api.metrics.requests[self.PROTOCOL][OK] += 1

    def begin_response(self, size: int) -> None:
        self.exchange.begin(200, _HEADERS)
        self.exchange.send(_PREFIX.pack(0, size))

    def _respond(self, encoded: Pieces) -> bool:
        return self.exchange.respond(200, _HEADERS, _framed(encoded), _OK)

    def _send(self, encoded: Pieces) -> bool:
        if not self.exchange.has_begun:
            self.exchange.begin(200, _HEADERS)
        return self.exchange.send(*_framed(encoded))

    def _end(self, outcome: GrpcStatus) -> None:
        text = quote(outcome.text[:_MAX_TEXT].strip(), _UNESCAPED, errors="replace")
        trailers = (b"grpc-status", b"%d" % outcome.code), (b"grpc-message", text.encode())
        if self.exchange.has_begun:
            self.exchange.end(trailers)
        else:
            self.exchange.respond(200, _HEADERS + trailers, b"")


def _framed(message: Pieces) -> Pieces:
    return [_PREFIX.pack(0, sum(map(len, message))), *message]


def _varint(number: int) -> bytes:
    if number < 0x80:
        return bytes([number])
    return bytes([number & 0x7F | 0x80]) + _varint(number >> 7)

"""The JSON gateway: `JsonCall`.

A request stream is a sequence of JSON values. A response stream has one line per response,
{"result": ...}, and may end with {"error": ...}. Errors include the fields of all etcd versions.
"""

from __future__ import annotations

from http import HTTPStatus

import msgspec

from raftd.etcd import status
from raftd.etcd.call import MAX_REQUEST_BYTES, MAX_STREAMED_BYTES, Call
from raftd.etcd.json_form import first_value, from_json, to_json
from raftd.etcd.messages import REPEATED, Message
from raftd.etcd.method import Kind
from raftd.etcd.status import Failure, Grpc, GrpcStatus
from raftd.http.exchange import Headers
from raftd.http.output import Pieces

JSON: Headers = ((b"content-type", b"application/json"),)
_LONGEST_START = 64
"""The maximum bytes up to the opening bracket, in a message that has only one repeated field."""
_ONE_RESPONSE = frozenset({Kind.QUICK, Kind.TASK})
_HTTP = {
    Grpc.UNKNOWN: HTTPStatus.INTERNAL_SERVER_ERROR,
    Grpc.INVALID_ARGUMENT: HTTPStatus.BAD_REQUEST,
    Grpc.DEADLINE_EXCEEDED: HTTPStatus.GATEWAY_TIMEOUT,
    Grpc.NOT_FOUND: HTTPStatus.NOT_FOUND,
    Grpc.PERMISSION_DENIED: HTTPStatus.FORBIDDEN,
    Grpc.RESOURCE_EXHAUSTED: HTTPStatus.TOO_MANY_REQUESTS,
    Grpc.FAILED_PRECONDITION: HTTPStatus.BAD_REQUEST,
    Grpc.OUT_OF_RANGE: HTTPStatus.BAD_REQUEST,
    Grpc.UNIMPLEMENTED: HTTPStatus.NOT_IMPLEMENTED,
    Grpc.UNAVAILABLE: HTTPStatus.SERVICE_UNAVAILABLE,
    Grpc.UNAUTHENTICATED: HTTPStatus.UNAUTHORIZED,
}


class JsonCall(Call):
    PROTOCOL = "json"
    HAS_LEADER = b"grpc-metadata-hasleader"
    MAX_RESPONSE_BYTES = None

    @staticmethod
    def encode(message: Message) -> bytes:
        return msgspec.json.encode(to_json(message))

    @staticmethod
    def merge(first: bytes, second: bytes | memoryview) -> bytes:
        return first if second == b"{}" else b"%s,%s" % (first[:-1], memoryview(second)[1:])

    @staticmethod
    def join(parts: list[Pieces]) -> Pieces:
        joined = [*parts[0]]
        for first, *more in parts[1:]:
            start = bytes(first[:_LONGEST_START]).index(b"[") + 1
            joined[-1] = memoryview(joined[-1])[:-2]
            joined += [b",", memoryview(first)[start:], *more]
        return joined

    @staticmethod
    def nest(kind: Message, field: str, inner: Pieces) -> Pieces:
        if f"{kind.DESCRIPTOR.name}.{field}" in REPEATED:
            return [b'{"%s":[' % field.encode(), *inner, b"]}"]
        return [b'{"%s":' % field.encode(), *inner, b"}"]

    def _next_request(self) -> tuple[Message, int] | None:
        if self.method.kind is Kind.STREAM:
            return self._next_in_stream()
        value, end = first_value(self.exchange.body.strip() or b"{}")
        request = from_json(self.method.request, value)
        if end > MAX_REQUEST_BYTES and request.ByteSize() > MAX_REQUEST_BYTES:
            raise Failure(status.TOO_LARGE)
        return request, end

    def _next_in_stream(self) -> tuple[Message, int] | None:
        exchange = self.exchange
        data = exchange.body[:MAX_STREAMED_BYTES]
        may_grow = len(data) < MAX_STREAMED_BYTES
        if may_grow and data.isspace():
            exchange.consume(len(data))
            return None
        try:
            value, end = first_value(data)
        except Failure:
            if not may_grow:
                raise Failure(status.TOO_LARGE) from None
            if exchange.is_complete:
                raise
            return None
        return from_json(self.method.request, value), end

    def begin_response(self, size: int) -> None:
        self.exchange.begin(200, JSON)

    def _respond(self, encoded: Pieces) -> bool:
        return self.exchange.respond(200, JSON, encoded)

    def _send(self, encoded: Pieces) -> bool:
        if not self.exchange.has_begun:
            self.exchange.begin(200, JSON)
        return self.exchange.send(b'{"result":', *encoded, b"}\n")

    def _end(self, outcome: GrpcStatus) -> None:
        http = HTTPStatus.OK
        body = b""
        if outcome.code:
            http = _HTTP[outcome.code]
            body = msgspec.json.encode(self._error(outcome, http)) + b"\n"
        if not self.exchange.has_begun:
            self.exchange.respond(http, JSON, body)
        elif outcome.code and self.method.kind in _ONE_RESPONSE:
            self.exchange.abort()  # the client has status 200 and a part of the response
        else:
            self.exchange.send(body)
            self.exchange.end()

    def _error(self, outcome: GrpcStatus, http: HTTPStatus) -> object:
        error = {"code": outcome.code, "message": outcome.text}
        if self.method.kind in _ONE_RESPONSE:
            return {"error": outcome.text, **error}
        older = {"grpc_code": outcome.code, "http_code": http, "http_status": http.phrase}
        return {"error": older | error}

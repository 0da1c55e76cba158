"""`Protocol`: the client side of one Varlink connection, without I/O.

    number, data = protocol.call("io.raftd.KV.Get", {"key": "YQ=="})      send `data`
    protocol.receive(data)                                                what has arrived
    protocol.next_reply()                                                 a Reply, or None

A message is one JSON object followed by a NUL byte (https://varlink.org/Method-Call):

    call   {"method": "io.raftd.KV.Get", "parameters": {...}, "more": true}
    reply  {"parameters": {...}, "continues": true}   or   {"error": "io.raftd.KV.NotFound", ...}

A server replies to calls in order, so each reply belongs to the oldest unanswered call. A call with
"more" can receive replies indefinitely, and therefore needs a dedicated connection.
"""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Mapping
from typing import Any, NamedTuple

from raftd.client.errors import ProtocolViolation

NODE = "io.raftd.Node"
KV = "io.raftd.KV"
LEASES = "io.raftd.Leases"
SNAPSHOTS = "io.raftd.Snapshots"
_SERVICE = "org.varlink.service"

INTERFACE_NOT_FOUND = f"{_SERVICE}.InterfaceNotFound"
METHOD_NOT_FOUND = f"{_SERVICE}.MethodNotFound"
METHOD_NOT_IMPLEMENTED = f"{_SERVICE}.MethodNotImplemented"
INVALID_PARAMETER = f"{_SERVICE}.InvalidParameter"
PERMISSION_DENIED = f"{_SERVICE}.PermissionDenied"
PROTOCOL_ERROR = f"{NODE}.ProtocolError"
TOO_MANY_CONNECTIONS = f"{NODE}.TooManyConnections"

MAX_MESSAGE_BYTES = 4 << 20
"""The largest call that the daemon accepts."""
MAX_REPLY_BYTES = 128 << 20
"""Large enough for the largest possible log entry, encoded as base64."""
_MARGIN_S = 0.5


class Reply(NamedTuple):
    """A reply to the call with the number `call`. `error` is empty on success."""

    call: int
    parameters: dict[str, Any]
    error: str = ""
    is_last: bool = True


class Protocol:
    """Encodes calls and matches replies to them. Close the connection after ProtocolViolation."""

    def __init__(self) -> None:
        self._buffer = bytearray()
        self._searched = 0
        self._calls = 0
        self._pending: deque[tuple[int, bool]] = deque()

    def call(
        self, method: str, parameters: Mapping[str, Any] | None = None, *, more: bool = False
    ) -> tuple[int, bytes]:
        """Return the number of a new call and the bytes to send. `more` requests a stream."""
        message: dict[str, Any] = {"method": method, "parameters": dict(parameters or {})}
        if more:
            message["more"] = True
        self._calls += 1
        self._pending.append((self._calls, more))
        return self._calls, json.dumps(message, separators=(",", ":")).encode() + b"\0"

    def receive(self, data: bytes) -> None:
        self._buffer += data

    def next_reply(self) -> Reply | None:
        """Return the next complete reply, or None if there is none. Raises ProtocolViolation."""
        end = self._buffer.find(b"\0", self._searched)
        if end < 0:
            self._searched = len(self._buffer)
            if self._searched > MAX_REPLY_BYTES:
                raise ProtocolViolation(f"a reply is longer than {MAX_REPLY_BYTES} bytes")
            return None
        message = bytes(self._buffer[:end])
        del self._buffer[: end + 1]
        self._searched = 0
        if not self._pending:
            raise ProtocolViolation("received a reply, but no call is pending")
        return self._match_reply(*_parse(message))

    def _match_reply(self, error: str | None, parameters: dict[str, Any], continues: bool) -> Reply:
        number, more = self._pending[0]
        if continues and not more:
            raise ProtocolViolation("received several replies to a call that expects one")
        if not continues or error is not None:
            self._pending.popleft()
            return Reply(number, parameters, error or "")
        return Reply(number, parameters, is_last=False)


def daemon_timeout_ms(seconds: float) -> int:
    """Return the daemon's timeout for a client that waits `seconds`.

    It is slightly shorter, so that the daemon can still report why a call failed."""
    return max(1, round((seconds - min(_MARGIN_S, seconds / 5)) * 1000))


def _parse(message: bytes) -> tuple[str | None, dict[str, Any], bool]:
    """Return a reply's error name, its parameters, and whether more replies follow."""
    try:
        reply = json.loads(message)
    except (ValueError, RecursionError):
        raise ProtocolViolation(f"a reply is not JSON: {message[:60]!r}") from None
    if not isinstance(reply, dict):
        raise ProtocolViolation(f"a reply is not a JSON object: {message[:60]!r}")
    error = reply.get("error")
    parameters = reply.get("parameters")
    if parameters is None:
        parameters = {}
    if not isinstance(parameters, dict) or not (
        error is None or (error and isinstance(error, str))
    ):
        raise ProtocolViolation("a reply has invalid parameters or an invalid error name")
    return error, parameters, reply.get("continues") is True

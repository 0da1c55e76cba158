"""Decodes calls and encodes replies on the server's side: `decode` and `encode`.

raftd.varlink.incoming has already removed a call's NUL byte. If a key appears twice in an object,
the last one counts (RFC 8259 leaves this open).
"""

from __future__ import annotations

import json
from collections.abc import Mapping

import msgspec

from raftd.varlink.protocol import CallError

MALFORMED = (msgspec.DecodeError, UnicodeDecodeError, RecursionError)
"""What msgspec raises for bytes that are not JSON, have other types, or are nested too deeply."""


class Malformed(Exception):
    """The bytes are not a Varlink call; the message says why. The connection must end."""

    def __init__(self, reason: str, **details: int) -> None:
        super().__init__(reason)
        self.parameters = {"reason": reason, **details}
        """The parameters of the ProtocolError."""


class Message(msgspec.Struct):
    """A call. Unknown fields are ignored, as Varlink requires."""

    method: str
    parameters: msgspec.Raw = msgspec.Raw(b"{}")
    oneway: bool | None = None
    more: bool | None = None
    upgrade: bool | None = None


_decoder = msgspec.json.Decoder(Message)


def decode(data: bytes | bytearray) -> Message:
    """Parse a call. Raises Malformed."""
    try:
        return _decoder.decode(data)
    except MALFORMED as error:
        raise Malformed(str(error)) from None


def encode(reply: Mapping[str, object]) -> bytes:
    """Encode a reply with its NUL byte. Characters that UTF-8 cannot encode become "?"."""
    try:
        return msgspec.json.encode(reply) + b"\0"
    except UnicodeEncodeError:  # an error message contains a file name that is not UTF-8
        text = json.dumps(msgspec.to_builtins(reply), ensure_ascii=False)
        return text.encode("utf-8", "replace") + b"\0"


def encode_part(reply: Mapping[str, object]) -> bytes:
    """Encode a reply of a stream that is not its last reply."""
    return encode({"parameters": reply, "continues": True})


def encode_error(error: CallError) -> bytes:
    return encode({"error": error.name, "parameters": error.parameters})

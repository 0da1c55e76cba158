"""Sends requests to the kernel through netlink(7), and encodes the attributes of its messages.

Each message has a header, a fixed part and attributes. The kernel answers each request with
messages, of which the last one is DONE or ERROR (with 0 for success). A *dump* is a request for a
list, such as all addresses.
"""

from __future__ import annotations

import _socket as socket
import errno
import os
import struct

# The flags of a request that callers can add: NLM_F_DUMP and so on.
DUMP = 0x300
REPLACE = 0x100
EXCLUSIVE = 0x200
CREATE = 0x400

_REQUEST = 0x1
_ACKNOWLEDGE = 0x4
_INTERRUPTED = 0x10
"""The kernel sets this flag if the list has changed during a dump, which can then skip entries."""

# The types of the message that ends a response.
_ERROR = 2
_DONE = 3

_HEADER = struct.Struct("=IHHII")  # length, type, flags, sequence, port
_STATUS = struct.Struct("=i")  # 0, or a negative errno
_ATTRIBUTE = struct.Struct("=HH")  # length, type
_ATTRIBUTE_TYPE_MASK = 0x3FFF
"""The two highest bits of an attribute's type are flags."""
_RECEIVE_BYTES = 1 << 16
_MAX_DUMPS = 100
"""How often an interrupted dump is tried. Each change interrupts at most one attempt."""


class Netlink:
    """A netlink socket that makes one request at a time."""

    def __init__(self, protocol: int) -> None:
        self._socket = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW, protocol)

    def close(self) -> None:
        self._socket.close()

    def request(self, kind: int, flags: int, body: bytes) -> list[bytes]:
        """Send a request, and return the responses without their headers.

        An interrupted dump is repeated, because a caller would conclude that a skipped address is
        gone. Raises OSError if the kernel rejects the request, or if no dump is complete."""
        for _ in range(_MAX_DUMPS):
            responses = self._attempt(kind, flags, body)
            if responses is not None:
                return responses
        raise OSError(errno.EBUSY, "the network configuration keeps changing")

    def _attempt(self, kind: int, flags: int, body: bytes) -> list[bytes] | None:
        """Send a request once. Return its responses, or None if the dump was interrupted."""
        flags |= _REQUEST | _ACKNOWLEDGE
        header = _HEADER.pack(_HEADER.size + len(body), kind, flags, 0, 0)
        self._socket.send(header + body)
        responses: list[bytes] = []
        was_interrupted = False
        while True:
            # A datagram can contain several messages, and a dump can need several datagrams.
            unparsed = self._socket.recv(_RECEIVE_BYTES)
            while unparsed:
                length, response_kind, response_flags, _, _ = _HEADER.unpack_from(unparsed)
                response = unparsed[_HEADER.size : length]
                unparsed = unparsed[_padded(length) :]
                if response_flags & _INTERRUPTED:
                    was_interrupted = True
                if response_kind in {_ERROR, _DONE}:
                    (status,) = _STATUS.unpack_from(response)
                    if status != 0:
                        raise OSError(-status, os.strerror(-status))
                    return None if was_interrupted else responses
                responses.append(response)


def encode_attribute(kind: int, value: bytes) -> bytes:
    """Return an attribute with its header and padding. The value can contain further attributes."""
    length = _ATTRIBUTE.size + len(value)
    padding = bytes(_padded(length) - length)
    return _ATTRIBUTE.pack(length, kind) + value + padding


def decode_attributes(message: bytes, offset: int = 0) -> dict[int, bytes]:
    """Return the value of each attribute by its type. The attributes begin at `offset`."""
    attributes = {}
    while offset < len(message):
        length, kind = _ATTRIBUTE.unpack_from(message, offset)
        value = message[offset + _ATTRIBUTE.size : offset + length]
        attributes[kind & _ATTRIBUTE_TYPE_MASK] = value
        offset += _padded(length)
    return attributes


def _padded(length: int) -> int:
    """Round a length up to a multiple of 4, to which all messages and attributes are aligned."""
    return (length + 3) & ~3

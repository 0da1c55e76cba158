"""Converts keys and values to and from base64, which is their form on the socket."""

from __future__ import annotations

from binascii import Error, a2b_base64, b2a_base64

from raftd.ha.base.failure import Failure


def wire(data: bytes) -> str:
    return b2a_base64(data, newline=False).decode()


def from_wire(text: str) -> bytes:
    """Decode base64 received from the daemon. Raises Failure if it is invalid."""
    try:
        return a2b_base64(text, strict_mode=True)
    except (Error, TypeError, ValueError):
        raise Failure("invalid response from the daemon: a value is not base64") from None

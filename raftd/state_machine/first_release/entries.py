"""Log entries of the first release: `decode`, `apply` and `describe`.

The payload of a COMMAND is the msgpack array (uid, node, body); the current one begins with an id.
A CHECK is the current one without the first byte. Those checks hash the results of the commands, so
the results here must stay the same, byte for byte.
"""

from __future__ import annotations

import sqlite3

import msgspec

from raftd.state_machine.features import unknown_command
from raftd.state_machine.first_release import tables
from raftd.state_machine.kv.describe import show

_MAX_KEY_BYTES = 4096
_CHANGED, _COMPARE_FAILED, _INVALID = 1, 2, 3
"""A result is an array that begins with one of these."""
_BEGINNINGS = (b"\x93\x01", b"\x92\x02", b"\x95\x03")
"""Length and tag of each command."""


class Command(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    uid: int
    node: str
    body: bytes


class Put(msgspec.Struct, frozen=True, array_like=True, tag=1):
    key: bytes
    value: bytes


class Delete(msgspec.Struct, frozen=True, array_like=True, tag=2):
    key: bytes


class CompareAndSet(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """Compares the revision or, if that is None, the value. Revision 0 and value None stand for a
    key that does not exist."""

    key: bytes
    expected_revision: int | None
    expected_value: bytes | None
    value: bytes | None


_decode_command = msgspec.msgpack.Decoder(Command).decode
_decode_body = msgspec.msgpack.Decoder(Put | Delete | CompareAndSet).decode


def decode(payload: bytes) -> Command | None:
    """Return the command in an entry's payload, or None if the first release did not write it."""
    try:
        return _decode_command(payload)
    except (ValueError, RecursionError):
        return None


def knows(body: bytes) -> bool:
    return body.startswith(_BEGINNINGS)


def apply(cursor: sqlite3.Cursor, index: int, body: bytes) -> bytes:
    """Execute the command of entry `index`, and return its result. Raises NotSupported."""
    if not knows(body):
        raise unknown_command(index, body)
    return msgspec.msgpack.encode(_apply(cursor, index, body))


def _apply(cursor: sqlite3.Cursor, index: int, body: bytes) -> tuple[object, ...]:
    try:
        command = _decode_body(body)
    except (ValueError, RecursionError) as error:
        return _INVALID, f"this is no command of the key-value store: {error}"
    if not 0 < len(command.key) <= _MAX_KEY_BYTES:
        return _INVALID, f"a key has 1 to {_MAX_KEY_BYTES} bytes"
    if isinstance(command, CompareAndSet):
        revision, value = tables.get(cursor, command.key)
        if command.expected_revision is None:
            is_expected = value == command.expected_value
        else:
            is_expected = revision == command.expected_revision
        if not is_expected:
            return _COMPARE_FAILED, revision, value
    new = None if isinstance(command, Delete) else command.value
    return _CHANGED, index, tables.replace(cursor, command.key, new, index)


def describe(body: bytes) -> str:
    """Describe the command in one line of printable characters."""
    try:
        command = _decode_body(body)
    except (ValueError, RecursionError):
        return "no command of the key-value store"
    key = show(command.key)
    if isinstance(command, Delete) or command.value is None:
        change = f"delete {key}"
    else:
        size = len(command.value)
        change = f"put {key}, {size} byte{'' if size == 1 else 's'}"
    if not isinstance(command, CompareAndSet):
        return change
    if command.expected_revision is None and command.expected_value is not None:
        return f"if {key} has the expected value: {change}"
    return f"if modified of {key} = {command.expected_revision or 0}: {change}"

"""`Rights`: the prefixes that a remote client may read and write. access.py applies them."""

from __future__ import annotations

import msgspec

from raftd.state_machine.kv.intervals import NO_END


class Rights(msgspec.Struct, frozen=True):
    """Readable and writable prefixes. Both tuples are sorted, and `read` includes `write`."""

    read: tuple[bytes, ...] = ()
    write: tuple[bytes, ...] = ()
    is_current: bool = True
    """False if the node has not caught up since it started, so the client may have more rights."""


def end_of(prefix: bytes) -> bytes:
    """Return the exclusive end of the interval of all keys with this prefix."""
    stem = prefix.rstrip(b"\xff")
    return stem[:-1] + bytes([stem[-1] + 1]) if stem else NO_END


def covers(prefixes: tuple[bytes, ...], key: bytes, end: bytes) -> bool:
    """Return whether every possible key from `key` to `end` has one of the sorted prefixes."""
    if not end:
        return key.startswith(prefixes)
    for prefix in prefixes:
        if key.startswith(prefix):
            key = end_of(prefix)
            if key == NO_END or NO_END != end <= key:
                return True
    return False

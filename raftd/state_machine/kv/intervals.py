"""Intervals of keys as etcd has them: `between` selects one in SQL, `runs` in a sorted list.

An interval is a `key` and an `end`:

    end            keys
    empty          only `key`
    a zero byte    all from `key` on
    any other      from `key` up to, and without, `end`

No interval includes the keys under raftd/, so a client that copies or deletes all keys does not
affect them.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence

NO_END = b"\0"
HIDDEN = b"raftd/"
_AFTER_HIDDEN = b"raftd0"
_LONGEST_PREFIX = 256
VISIBLE = f"NOT (key >= x'{HIDDEN.hex()}' AND key < x'{_AFTER_HIDDEN.hex()}')"


def between(key: bytes, end: bytes) -> tuple[str, tuple[bytes, ...]]:
    """Return an SQL condition for the keys of the interval, and its arguments."""
    if not end:
        return (f"key = ? AND {VISIBLE}" if key.startswith(HIDDEN) else "key = ?"), (key,)
    if end == NO_END:
        return f"key >= ? AND {VISIBLE}", (key,)
    if key < _AFTER_HIDDEN and end > HIDDEN:
        return f"key >= ? AND key < ? AND {VISIBLE}", (key, end)
    return "key >= ? AND key < ?", (key, end)


def runs(keys: Sequence[bytes], key: bytes, end: bytes) -> list[tuple[int, int]]:
    """Return the non-empty slices of the sorted `keys` that are in the interval."""
    start = bisect_left(keys, key)
    stop = len(keys) if end == NO_END else bisect_left(keys, end or key + b"\0")
    before = start, min(stop, bisect_left(keys, HIDDEN))
    after = max(start, bisect_left(keys, _AFTER_HIDDEN)), stop
    return [(low, high) for low, high in (before, after) if low < high]


def common_prefix(key: bytes, end: bytes) -> bytes:
    """Return a prefix that all keys of the interval share."""
    if not end:
        return key
    if end == NO_END:
        return b""
    last = len(end) - 1
    if len(key) > last and key.startswith(end[:last]) and key[last] + 1 == end[last]:
        return key[: last + 1]
    return shared_prefix(key[:_LONGEST_PREFIX], end)


def shared_prefix(first: bytes, second: bytes) -> bytes:
    """Return the longest prefix of both keys."""
    for position, (one, other) in enumerate(zip(first, second, strict=False)):
        if one != other:
            return first[:position]
    return first[: len(second)]

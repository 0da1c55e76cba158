"""`growing_prefix` finds where most of the newest data is, in a time that does not depend on the
size of the store."""

from __future__ import annotations

import sqlite3
from collections import Counter
from itertools import takewhile

from raftd.state_machine.kv.history import EVENT_BYTES
from raftd.state_machine.kv.intervals import HIDDEN, shared_prefix

_EVENTS = 5000
_PREFIX_BYTES = 80
_MOST = 2 / 3
_MIN_BYTES = 100_000
"""Less data than this has not filled the disk. _EVENTS keys have more, however small they are."""
_NEWEST = f"""
SELECT substr(newest.key, 1, {_PREFIX_BYTES}), {EVENT_BYTES} + length(newest.key) + newest.size
FROM (SELECT id, key, length(value) AS size FROM events ORDER BY id DESC LIMIT {_EVENTS}) AS newest
CROSS JOIN items ON items.key = newest.key AND items.event = newest.id
"""  # noqa: S608


def growing_prefix(connection: sqlite3.Connection) -> str:
    """Return a printable prefix with most bytes of the newest keys, or "" if there is none.

    It ends with a slash if possible. It is never under raftd/. Raises sqlite3.Error."""
    newest = [
        (key, size) for key, size in connection.execute(_NEWEST) if not key.startswith(HIDDEN)
    ]
    newest.sort()
    total = sum(size for _, size in newest)
    if total < _MIN_BYTES:
        return ""
    prefix = b""
    while True:
        sizes: Counter[bytes] = Counter()
        for key, size in newest:
            sizes[key[: len(prefix) + 1]] += size
        longer, size = max(sizes.items(), key=lambda item: item[1], default=(prefix, 0))
        if longer == prefix or size < _MOST * total:
            return _printable(prefix)
        newest = [(key, size) for key, size in newest if key.startswith(longer)]
        prefix = shared_prefix(newest[0][0], newest[-1][0])


def _printable(prefix: bytes) -> str:
    """Shorten the prefix to what can be typed, and to its last slash unless that comes first."""
    characters = takewhile(str.isprintable, prefix.decode(errors="surrogateescape"))
    text = "".join(characters)
    directory, slash, _ = text.rpartition("/")
    return directory + slash if directory else text

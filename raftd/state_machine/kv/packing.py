"""Keeps a large answer in memory only once: `Packed` has its rows, in encoded pages.

`encode` passes these beside the answer's bytes, and `decode` puts them back into it. As a result,
the pages are never copied, and the sender frees each page as it goes. A `Listing` is passed the
same way.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator, Sequence
from typing import Any

import msgspec

from raftd.scheduler import heap

PLAIN_BYTES = 8 << 20
"""A larger answer is packed or listed."""
PAGE_BYTES = 128 << 10


class Packed:
    """A list of rows of one `kind`, stored as encoded pages. Row sizes may be estimates."""

    def __init__(self, kind: Any) -> None:
        self._decode = msgspec.msgpack.Decoder(list[kind]).decode
        self._pages: deque[bytes] = deque()
        self._newest: list[Any] = []
        """Rows that do not fill a page yet."""
        self._newest_bytes = 0
        self._count = 0

    def append(self, row: Any, size: int) -> None:
        self._newest.append(row)
        self._newest_bytes += size
        self._count += 1
        heap.moved(size)
        if self._newest_bytes >= PAGE_BYTES:
            self._pages.append(msgspec.msgpack.encode(self._newest))
            self._newest, self._newest_bytes = [], 0

    def prepend(self, rows: Sequence[Any]) -> None:
        self._pages.appendleft(msgspec.msgpack.encode(rows))
        self._count += len(rows)

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[Any]:
        for page in self._pages:
            yield from self._decode(page)
        yield from self._newest

    def drain(self) -> Iterator[Any]:
        """Yield the rows, and free each page as it is read. This empties the list."""
        self._pages.append(msgspec.msgpack.encode(self._newest))
        self._newest = []
        while self._pages:
            heap.moved(len(self._pages[0]))
            yield from self._decode(self._pages.popleft())


class _Answer(bytes):
    """An encoded answer, which has a position in `packed` for each object that is passed aside."""

    packed: list[object]


def encode(answer: object) -> bytes:
    packed: list[object] = []

    def position(rows: object) -> int:
        packed.append(rows)
        return len(packed) - 1

    encoded = msgspec.msgpack.encode(answer, enc_hook=position)
    if packed:
        encoded = _Answer(encoded)
        encoded.packed = packed
    return encoded


def decode(decoder: msgspec.msgpack.Decoder[Any], data: bytes) -> Any:
    if isinstance(data, _Answer):
        return msgspec.msgpack.decode(data, type=decoder.type, dec_hook=lambda _, n: data.packed[n])
    return decoder.decode(data)

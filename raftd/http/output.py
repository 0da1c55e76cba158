"""`Output`: a send buffer. Large pieces are queued without copying, and freed as they are sent."""

from __future__ import annotations

from collections import deque

from raftd.scheduler import heap

Pieces = list[bytes | memoryview]
"""Consecutive chunks of bytes, kept separate because joining them would copy too much."""
_SMALL_BYTES = 16 << 10
_LARGE_BYTES = 4 << 20


class Output:
    __slots__ = ("_first", "_later", "_later_bytes")

    def __init__(self) -> None:
        self._first = bytearray()
        self._later: deque[bytes | memoryview] = deque()
        self._later_bytes = 0

    def __len__(self) -> int:
        return len(self._first) + self._later_bytes

    def extend(self, data: bytes | memoryview) -> None:
        if self._later or len(data) > _SMALL_BYTES:
            self._later.append(data)
            self._later_bytes += len(data)
        else:
            self._first += data

    def take(self, most: int) -> bytes:
        first = self._first
        while self._later and len(first) < most:
            self._later_bytes -= len(self._later[0])
            first += self._later.popleft()
        if self._later_bytes > _LARGE_BYTES:
            heap.moved(most)
        data = bytes(first[:most])
        del first[:most]
        return data

    def clear(self) -> None:
        self._first.clear()
        self._later.clear()
        self._later_bytes = 0

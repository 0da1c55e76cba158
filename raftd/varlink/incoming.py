"""Receives the calls of one connection: `Incoming.receive` adds complete ones to `calls`.

Each byte counts against the memory of all connections: here until its call is started, then in
raftd.varlink.replies.
"""

from __future__ import annotations

import socket
from collections import deque

import trio

from raftd.api.base.limits import Limits, Memory, OutOfMemory
from raftd.varlink.message import Malformed

_PIECE = 1 << 16
"""The buffer size in bytes. A single growing buffer per call would fragment the heap."""
_received = memoryview(bytearray(_PIECE))


class Incoming:
    def __init__(self, sock: socket.socket, limits: Limits, memory: Memory) -> None:
        self.calls: deque[bytes] = deque()
        """Complete calls that have not been started, without their NUL bytes."""
        self.held = 0
        """The bytes in `calls` and in the incomplete call, including their NUL bytes."""
        self._socket = sock
        self._limits = limits
        self._memory = memory
        self._pieces: list[bytearray] = []  # of the incomplete call
        self._since = 0.0  # when its first byte arrived

    def receive(self) -> bool:
        """Read from the socket. Return False at end of file. Raises Malformed, OutOfMemory."""
        try:
            # All connections share this buffer, because a new one for each call costs more.
            size = self._socket.recv_into(_received)
        except BlockingIOError:
            return True
        except OSError:
            size = 0
        if size == 0:
            if self._pieces:
                raise Malformed("the last call is not terminated by a NUL byte")
            return False
        if not self._memory.take(size, self.held):
            raise OutOfMemory
        self.held += size
        chunk = _received[:size].tobytes()
        if not self._pieces and chunk.find(0) == size - 1:
            self.calls.append(chunk[:-1])  # the usual case: exactly one call
        else:
            self._reassemble(chunk)
        return True

    def _reassemble(self, chunk: bytes) -> None:
        end, *more = chunk.split(b"\0")
        self._add(end)
        if more:
            *whole, rest = more
            self.calls.append(b"".join(self._pieces))
            self.calls.extend(whole)
            self._pieces = []
            if rest:
                self._add(rest)
        self.check_size(sum(map(len, self._pieces)))

    def _add(self, data: bytes) -> None:
        pieces = self._pieces
        if not pieces:
            self._since = trio.current_time()
        if pieces and len(pieces[-1]) < _PIECE:
            pieces[-1] += data
        else:
            pieces.append(bytearray(data))

    def check_size(self, size: int) -> None:
        """Raise Malformed if `size` exceeds the limit for one call."""
        if size > self._limits.message_bytes:
            reason = f"a call exceeds the limit of {self._limits.message_bytes} bytes"
            raise Malformed(reason, size=size, entry_bytes=self._limits.entry_bytes)

    @property
    def has_part(self) -> bool:
        """Whether there is an incomplete call."""
        return bool(self._pieces)

    def is_late(self, now: float) -> bool:
        """Whether the rest of a call has not arrived in time."""
        return bool(self._pieces) and now > self._since + self._limits.message_timeout

    def drop(self) -> None:
        """Forget all calls that have not been started."""
        self.calls.clear()
        self._pieces = []
        self._memory.take(-self.held)
        self.held = 0

"""`Gate` limits the total size of the large writes that are in flight.

The node's limit for uncommitted bytes is shared with the Unix socket. Without the gate, a flood at
the port, or a legitimate burst of large puts, would make calls on the socket fail with "busy".
"""

from __future__ import annotations

from functools import partial

from raftd.etcd.call import Call
from raftd.scheduler.scheduler import Scheduler

SMALL_BYTES = 1 << 10
"""Requests up to this size bypass the gate. The listener's budget limits their number."""
MAX_IN_FLIGHT_BYTES = 4 << 20
_BYTES_PER_TURN = 64 << 10


class Gate:
    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler
        self._free = MAX_IN_FLIGHT_BYTES
        """Bytes that can still be admitted. The last call that is admitted can make it negative."""
        self._waiting: dict[object, dict[Call, None]] = {}
        """The waiting calls of each connection, in order. Connections are served round-robin."""

    def enter(self, call: Call) -> None:
        """Dispatch the call, now or later."""
        if call.size <= SMALL_BYTES:
            call.dispatch()
            return
        self._waiting.setdefault(call.exchange.connection, {})[call] = None
        call.exchange.on_close = partial(self._remove, call)
        self._admit()

    def _remove(self, call: Call) -> None:
        """Remove a waiting call, and move its connection to the end of the queue."""
        calls = self._waiting.pop(call.exchange.connection)
        del calls[call]
        if calls:
            self._waiting[call.exchange.connection] = calls

    def _admit(self) -> None:
        left = _BYTES_PER_TURN
        while self._waiting and self._free > 0:
            if left <= 0:
                self._admit_later()
                return
            call = next(iter(next(iter(self._waiting.values()))))
            self._remove(call)
            call.exchange.on_close = None
            self._free -= call.size
            call.on_done = partial(self._leave, call.size)
            left -= call.size
            call.dispatch()

    def _leave(self, size: int) -> None:
        self._free += size
        if self._waiting:
            self._admit_later()

    def _admit_later(self) -> None:
        """Schedule `_admit` for the next turn of the event loop. Repeated requests run it once."""
        self._scheduler.next(partial(self._scheduler.soon, self._admit))

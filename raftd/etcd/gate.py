"""`Gate` lets large writes into the node a few at a time.

The node's limit for uncommitted bytes is shared with the Unix socket. Without the gate, a flood at
the port would make that answer "busy", and so would an honest burst of large puts.
"""

from __future__ import annotations

from functools import partial

from raftd.etcd.call import Call
from raftd.scheduler.scheduler import Scheduler

SMALL_BYTES = 1 << 10
"""Such requests never wait. The listener's budget limits their number."""
BYTES_UNDER_WAY = 4 << 20
_BYTES_PER_TURN = 64 << 10


class Gate:
    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler
        self._free = BYTES_UNDER_WAY
        self._waiting: dict[object, dict[Call, None]] = {}
        """Connections take turns."""

    def enter(self, call: Call) -> None:
        """Dispatch the call, now or later."""
        if call.size <= SMALL_BYTES:
            call.dispatch()
            return
        self._waiting.setdefault(call.exchange.connection, {})[call] = None
        call.exchange.on_close = partial(self._remove, call)
        self._admit()

    def _remove(self, call: Call) -> None:
        """Its connection goes to the end of the queue."""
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
        """In the next turn, and once."""
        self._scheduler.next(partial(self._scheduler.soon, self._admit))

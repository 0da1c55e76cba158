"""Sends the replies of one connection in call order, regardless of the order in which they finish.

Each call has a `ReplySlot` in a queue. `flush` sends all ready replies in one write, and a task
sends whatever the socket does not accept immediately. A stream sends its parts directly, once its
slot is first in the queue. Large answers are built only when there is room for them: see
raftd.scheduler.future.Recipient. This module also accounts for the memory of calls and replies.
"""

from __future__ import annotations

import heapq
import logging
import socket
from collections import deque
from collections.abc import Callable, Sequence
from typing import Any

import msgspec
import trio

from raftd.api.base.limits import MIN_QUOTA, Limits, Memory

logger = logging.getLogger("raftd.varlink")


_RESUMED = 32
"""The number of waiting answers to resume at a time. Their sizes are unknown until built."""


class ReplySlot(msgspec.Struct, eq=False):
    """The reply to one call, or its place in the queue. A `oneway` call has no reply.

    `size` counts the bytes of the call, and then those of the reply."""

    number: int
    size: int
    oneway: bool
    replies: Replies
    reply: bytes | None = None
    turn: trio.Event | None = None
    weight: int = 0
    """The call's share of `Poller.pipelined`."""

    @property
    def is_gone(self) -> bool:
        return self.replies.broken

    @property
    def has_room(self) -> bool:
        replies = self.replies
        if replies.unsent < MIN_QUOTA and not (replies.broken or replies.waiting):
            return True
        return replies.has_room(self)

    def when_room(self, resume: Callable[[], None]) -> None:
        heapq.heappush(self.replies.waiting, (self.number, self, resume))


class Replies:
    """The reply queue of one connection.

    `on_progress` is called when there is more room, and `on_break` when no more replies can be
    sent. `spawn` starts a task."""

    def __init__(
        self,
        sock: socket.socket,
        limits: Limits,
        memory: Memory,
        *,
        on_progress: Callable[[], object],
        on_break: Callable[[], object],
        spawn: Callable[..., Any],
    ) -> None:
        self.slots: deque[ReplySlot] = deque()
        """The slots of all calls whose reply has not been sent, in call order."""
        self.held = 0
        """The bytes of calls in flight and of unsent replies."""
        self.unsent = 0
        """The bytes of unsent replies."""
        self.waiting: list[tuple[int, ReplySlot, Callable[[], None]]] = []
        """A heap, in call order, of the slots whose answers are built once there is room."""
        self.broken = False
        self._socket = sock
        self._limits = limits
        self._memory = memory
        self._on_progress = on_progress
        self._on_break = on_break
        self._spawn = spawn
        self._sending = False
        self._calls = 0

    @property
    def is_busy(self) -> bool:
        """Whether there is something to send, now or later."""
        return self._sending or bool(self.slots)

    @property
    def most(self) -> int:
        """How many bytes may be held before calls and answers must wait."""
        return MIN_QUOTA if self._memory.is_short else self._limits.message_bytes

    def take_slot(self, size: int, *, oneway: bool = False) -> ReplySlot:
        """Add a slot for a call of `size` bytes, which have already been counted."""
        self.held += size
        self._calls += 1
        slot = ReplySlot(self._calls, size, oneway, self)
        if not oneway:
            self.slots.append(slot)
        return slot

    def fill(self, slot: ReplySlot, reply: bytes) -> None:
        if self.broken:
            return  # `close` releases all memory
        if slot.oneway:
            self._release(slot.size)
        elif self._take(len(reply) - slot.size):
            slot.size = len(reply)
            slot.reply = reply
            self.unsent += len(reply)

    def has_room(self, slot: ReplySlot) -> bool:
        """Return whether to build the answer for `slot` now.

        The first slot's answer is always built, because all others wait for it. An answer behind a
        waiting one is not built, because it could not be sent."""
        if self.broken or (self.waiting and self.waiting[0][0] < slot.number):
            return False
        return self.unsent < self.most or slot.oneway or self.slots[0] is slot

    def resume(self) -> None:
        """Continue with waiting answers for which there is room, or give up all if `broken`."""
        waiting = self.waiting
        left = len(waiting) if self.broken else _RESUMED
        while waiting and left > 0 and (self.broken or self.has_room(waiting[0][1])):
            left -= 1
            resume = heapq.heappop(waiting)[-1]
            resume()

    def flush(self) -> None:
        """Send what is ready."""
        slots = self.slots
        while slots and not self._sending:
            ready: list[bytes] = []
            while slots and (reply := slots[0].reply) is not None:
                ready.append(reply)
                slots.popleft().reply = None
            if ready:
                data = ready[0] if len(ready) == 1 else b"".join(ready)
                self._send(data, self._limits.write_timeout)
                continue
            if (turn := slots[0].turn) is not None:
                turn.set()
            return

    def send_part_now(self, slot: ReplySlot, part: bytes) -> bool:
        """Send like `send_part`, but without waiting. Return False if another reply must go first,
        or if the part is large: sending it to all clients concurrently would take too much
        memory."""
        if self._sending or not self.slots or self.slots[0] is not slot or len(part) > MIN_QUOTA:
            return False
        if self._take(len(part)):
            self.unsent += len(part)
            self._send(part, self._limits.stream_write_timeout)
        return True

    def _send(self, data: bytes, timeout: float) -> None:
        """Send `data`, which stays counted until all of it is sent."""
        try:
            sent = self._socket.send(data)
        except BlockingIOError:
            sent = 0
        except OSError:
            sent = len(data)
            self.abort()
        if sent == len(data):
            self._sent(sent)
        else:
            self._sending = True
            self._spawn(self._send_rest, data, sent, timeout)

    async def _send_rest(self, data: bytes, sent: int, timeout: float) -> None:
        try:
            await self._write(memoryview(data)[sent:], timeout)
            self._sent(len(data))
        finally:
            self._sending = False
        self.flush()
        self._on_progress()

    async def send_part(
        self,
        slot: ReplySlot,
        part: bytes,
        timeout: float | None = None,
        files: Sequence[int] = (),
    ) -> None:
        """Send one reply of a stream, when `slot` is the first, and descriptors of `files` with its
        first byte. `fill` sends the last reply.

        Cancel the stream when `on_break` is called, because this might wait forever.
        """
        if self._memory.share(part):
            try:
                if self._sending or not self.slots or self.slots[0] is not slot:
                    slot.turn = trio.Event()
                    await slot.turn.wait()
                await self._write(part, timeout or self._limits.stream_write_timeout, files)
            finally:
                self._memory.unshare(part)
            self._on_progress()
        else:
            self._out_of_memory()
        await trio.lowlevel.checkpoint()

    def abort(self) -> None:
        """Give up all replies, because nothing more can be sent."""
        self.broken = True
        self.slots.clear()
        self._on_break()

    def close(self) -> None:
        """Release all memory, and give up answers that have not been made."""
        self.broken = True
        self.slots.clear()
        self.resume()
        self._memory.take(-self.held)
        self._on_progress = self._on_break = self._spawn = bool  # they refer to the connection

    async def _write(
        self, data: bytes | memoryview, timeout: float, files: Sequence[int] = ()
    ) -> None:
        """Send all of `data`, unless the client leaves or reads nothing for `timeout` seconds."""
        unsent = memoryview(data)
        try:
            while unsent and not self.broken:
                try:
                    if files:
                        sent = socket.send_fds(self._socket, [unsent], files)
                    else:
                        sent = self._socket.send(unsent)
                    unsent = unsent[sent:]
                    files = ()
                except BlockingIOError:
                    with trio.move_on_after(timeout) as scope:
                        await trio.lowlevel.wait_writable(self._socket)
                    if scope.cancelled_caught:
                        logger.warning(
                            "disconnecting a client: it read no replies for %g s", timeout
                        )
                        self.abort()
                except OSError:
                    self.abort()
        except trio.Cancelled:
            self.broken = True  # perhaps in the middle of a reply
            raise

    def _take(self, size: int) -> bool:
        if self._memory.take(size):
            self.held += size
            return True
        self._out_of_memory()
        return False

    def _out_of_memory(self) -> None:
        logger.warning(
            "disconnecting a client: unread replies of all clients exceed the memory limit"
        )
        self.abort()

    def _sent(self, size: int) -> None:
        self.unsent -= size
        self._release(size)

    def _release(self, size: int) -> None:
        self._memory.take(-size)
        self.held -= size
        self._on_progress()

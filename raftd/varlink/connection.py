"""One client's connection: starts its calls in order, and replies to them in the same order.

raftd.api.base.poller decides when the connection is read. A client may send more calls before the
first is answered. They run at the same time, and most of them need no task (raftd.varlink.tasks).
When too much is in flight, the connection is not read until there is room.

If a client hangs up, its streams end, but its other calls continue.
"""

from __future__ import annotations

import select
import socket
from collections.abc import Callable
from functools import partial
from typing import Any

import trio

from raftd.api.base.limits import Limits, Memory, OutOfMemory
from raftd.api.base.poller import Poller
from raftd.api.metrics.requests import OK, REJECTED
from raftd.scheduler.future import Future
from raftd.scheduler.turns import Owner
from raftd.varlink import message, protocol
from raftd.varlink.handlers.call import Call, Later
from raftd.varlink.handlers.dispatch import Handlers, Method
from raftd.varlink.incoming import Incoming
from raftd.varlink.message import Malformed
from raftd.varlink.protocol import CallError
from raftd.varlink.replies import Replies, ReplySlot
from raftd.varlink.tasks import Tasks

_TURN = 64
"""The number of calls that are started before other connections get their turn."""
_WEIGHT_OF_TASK = 16
"""A call with a task needs as much memory and time as this many others."""


class Connection:
    """Serves one client. `sock` must be connected and non-blocking. `run` closes it on exit."""

    def __init__(
        self,
        sock: socket.socket,
        owner: Owner,
        handlers: Handlers,
        caller: Call,
        limits: Limits,
        memory: Memory,
        poller: Poller,
    ) -> None:
        self.owner = owner
        self._socket = sock
        self._handlers = handlers
        self._caller = caller
        self._limits = limits
        self._poller = poller
        self._incoming = Incoming(sock, limits, memory)
        self._pending = self._incoming.calls  # not started yet
        self._running = 0  # started and not answered
        self._is_watched = False
        self._input_over = False
        self._over = trio.Event()
        self._scope = trio.CancelScope()
        self._failure: Exception | None = None
        self._nursery: trio.Nursery
        self._replies = Replies(
            sock, limits, memory, on_progress=self._progress, on_break=self.stop, spawn=self._spawn
        )
        self._tasks = Tasks(
            caller,
            self._replies,
            spawn=self._spawn,
            poller=poller,
            owner=owner,
            on_end=self._task_ended,
            has_left=partial(_has_hung_up, sock),
        )

    async def run(self) -> None:
        """Serve until the client hangs up, sends garbage, or `stop` is called, and then until its
        calls have ended."""
        try:
            with self._scope:
                async with trio.open_nursery() as self._nursery:
                    self._watch(wanted=not self._input_over)
                    await self._over.wait()
                    if self._failure is not None:
                        raise self._failure
        finally:
            self._input_over = True
            self._watch(wanted=False)
            trio.lowlevel.notify_closing(self._socket)
            self._socket.close()
            self._incoming.drop()
            self._replies.close()
            self._tasks.close()

    def stop(self) -> None:
        """Start no more calls. Streams end, and other calls under way are still answered."""
        self._end_of_input()
        self._tasks.end_streams()
        self._poller.soon(self.proceed)

    def end(self, error: CallError) -> None:
        """Send `error` to the client and close the connection immediately. Calls in flight get no
        reply, but can still take effect."""
        self._refuse(error)
        self._replies.flush()
        self._scope.cancel()

    @property
    def is_busy(self) -> bool:
        return self._running > 0 or self._replies.is_busy

    def check(self, now: float) -> bool:
        """End streams whose client has hung up, and refuse a call that is not complete in time."""
        if not self._is_watched:
            self._end_streams_without_client()
        if self._is_watched and self._incoming.is_late(now):
            seconds = self._limits.message_timeout
            self._refuse_bytes(f"timed out after {seconds:g} s waiting for the rest of a call")
        return self._tasks.has_streams or self._incoming.has_part

    def pause(self) -> None:
        """Stop reading, because too many calls are waiting. `take_turn` resumes."""
        self._watch(wanted=False)

    def take_turn(self) -> int:
        """Read more calls unless some are pending, start a batch, and return its size."""
        count = 0
        try:
            try:
                if not (self._pending or self._input_over):
                    self._receive()
                if self._pending:
                    count = self._begin_some()
            except Malformed as error:
                self._refuse(CallError(protocol.PROTOCOL_ERROR, error.parameters))
            except OutOfMemory:
                reason = "too many concurrent large calls"
                self._refuse(CallError(protocol.BUSY, {"reason": reason}))
            self._proceed()
        except Exception as error:
            self._fail(error)
        return count

    def proceed(self) -> None:
        try:
            self._proceed()
        except Exception as error:
            self._fail(error)

    def _receive(self) -> None:
        incoming = self._incoming
        if not incoming.receive():
            self._end_of_input()
            self._end_streams_without_client()
        elif incoming.has_part:
            self._poller.check_regularly(self)

    def _proceed(self) -> None:
        """Send replies, and decide what to wait for next."""
        self._replies.flush()
        if self._replies.waiting:
            self._replies.resume()
        if self._pending or self._input_over or not self._is_watched:
            self._schedule_next()

    def _schedule_next(self) -> None:
        if self._pending and self._free_slots() > 0 and self._replies.held < self._replies.most:
            self._poller.wait_turn(self)
        self._watch(wanted=not (self._input_over or self._pending))
        if self._input_over and not (self._pending or self._running or self._replies.is_busy):
            self._over.set()

    # ---- calls in

    def _begin_some(self) -> int:
        """Start calls while there is room. Returns how many."""
        pending = self._pending
        replies = self._replies
        if len(pending) == 1 and not (self._running or replies.held):
            self._begin(pending.popleft())  # an idle connection always has room for one call
            return 1
        most = replies.most
        room = min(_TURN, self._free_slots())
        count = 0
        while count < room and pending and replies.held < most:
            count += 1
            self._begin(pending.popleft())
            if pending and self._poller.time.is_over():
                break
        return count

    def _free_slots(self) -> int:
        """Return how many more calls may be started."""
        most = self._limits.in_flight if self._poller.pipelined < self._limits.pipelined else 1
        return most - max(len(self._replies.slots), self._running)

    def _count_running(self, slot: ReplySlot, weight: int) -> None:
        if self._running:
            slot.weight = weight
            self._poller.pipelined += weight
        self._running += 1

    def _begin(self, data: bytes) -> None:
        """Start a call, or reply to it immediately. Raises Malformed."""
        incoming = self._incoming
        incoming.check_size(len(data))
        size = len(data) + 1
        call = message.decode(data)
        replies = self._replies
        try:
            method = self._handlers.method(call.method, upgrade=call.upgrade)
            arguments = method.arguments(call.parameters)
        except CallError as error:
            self._handlers.results[REJECTED] += 1
            incoming.held -= size
            slot = replies.take_slot(size, oneway=call.oneway is True)
            replies.fill(slot, message.encode_error(error))
            return
        incoming.held -= size
        slot = replies.take_slot(size, oneway=call.oneway is True)
        if method.needs_task:
            self._count_running(slot, _WEIGHT_OF_TASK)
            self._tasks.begin(slot, method, arguments, stream=call.more is True)
            if self._tasks.has_streams:
                self._poller.check_regularly(self)
            return
        try:
            answer = method.handler(self._caller, *arguments)
        except Exception as error:
            replies.fill(slot, message.encode_error(method.failure(error)))
            return
        if isinstance(answer, Later):
            self._count_running(slot, 1)
            future = answer.answer.future
            future.recipient = slot
            future.when_done(partial(self._done, slot, method, answer))
        else:
            method.results[OK] += 1
            replies.fill(slot, message.encode({"parameters": answer}))

    def _done(
        self, slot: ReplySlot, method: Method, later: Later[Any], future: Future[Any]
    ) -> None:
        """Answer a call whose result has arrived."""
        self._running -= 1
        self._poller.pipelined -= slot.weight
        try:
            failed = future.error
            try:
                if failed is not None:
                    data = message.encode_error(method.failure(failed))
                else:
                    data = message.encode({"parameters": later.reply(future.result())})
                    method.results[OK] += 1
            except Exception as error:
                data = message.encode_error(method.failure(error))
            self._replies.fill(slot, data)
            if len(self._replies.slots) == 1 and not self._pending:
                self._replies.flush()  # there is no other reply to send with it
            else:
                self._poller.soon(self.proceed)
        except Exception as error:
            self._fail(error)

    def _fail(self, error: Exception) -> None:
        """Make `run` raise an exception that is a bug in raftd."""
        self._failure = error
        self._over.set()

    def _refuse_bytes(self, reason: str) -> None:
        self._refuse(CallError(protocol.PROTOCOL_ERROR, {"reason": reason}))

    def _refuse(self, error: CallError) -> None:
        """Send a last reply and read nothing more."""
        self._replies.fill(self._replies.take_slot(0), message.encode_error(error))
        self._end_of_input()
        self._tasks.end_streams()  # the last reply would have to wait for them
        self._poller.soon(self.proceed)

    def _end_of_input(self) -> None:
        self._input_over = True
        self._incoming.drop()

    def _end_streams_without_client(self) -> None:
        """End the streams if the client has hung up. A client that half-closes may still read."""
        if self._tasks.has_streams and _has_hung_up(self._socket):
            self._tasks.end_streams()

    def _watch(self, *, wanted: bool) -> None:
        if wanted and not self._is_watched:
            self._poller.watch(self._socket, self)
        elif self._is_watched and not wanted:
            self._poller.unwatch(self._socket)
        self._is_watched = wanted

    def _task_ended(self, slot: ReplySlot) -> None:
        self._running -= 1
        self._poller.pipelined -= slot.weight
        self._poller.soon(self.proceed)

    def _progress(self) -> None:
        """Schedule `proceed` if there may now be room for more calls and replies."""
        if self._pending or self._input_over or self._replies.waiting:
            self._poller.soon(self.proceed)

    def _spawn(self, function: Callable[..., Any], *args: object) -> None:
        self._nursery.start_soon(function, *args)


def _has_hung_up(sock: socket.socket) -> bool:
    """Return whether both directions are closed (POLLHUP). After only shutdown(2), a client may
    still read."""
    poll = select.poll()
    poll.register(sock, 0)
    return bool(poll.poll(0))

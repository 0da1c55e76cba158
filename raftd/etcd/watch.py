"""The Watch service: `watch` serves a stream, on which the client creates and cancels watches.

Each watch has a task. The response to a progress request tells the client that all watches of the
stream have reached one revision, and clients resume from there. That revision is therefore a
barrier: the response is sent when every watch has reached it, and until then no watch sends
anything newer.
"""

from __future__ import annotations

import math
from contextlib import closing, suppress

import trio

from raftd.errors import Busy, CallFailed, Trimmed
from raftd.etcd.call import OUT_OF_MEMORY, Call
from raftd.etcd.events import Events, Format
from raftd.etcd.messages import ONEOF, Message, pb
from raftd.etcd.status import Failure, Grpc, as_reason, status_of
from raftd.scheduler.wake_queue import Signal

NO_WATCH = -1
"""The watch ID in a response that rejects a watch, or that reports the whole stream's progress."""
QUIET_INTERVAL = 600.0
"""Seconds after which `progress_notify` repeats a revision. A new revision is reported sooner."""
_WATCH_BYTES = 6 << 10
"""The cost of one watch in the port's memory budget, excluding its keys."""
_BURST_BYTES = 4 << 20
"""The limit on unsent bytes while one revision is sent to many watches. See `takes_now`."""
_BATCH_BYTES = 64 << 10
"""The size limit for combining several revisions into one response."""
_BYTES_OF_CALL = 2 << 10
"""Sending this many bytes has the scheduling cost of one quick call."""
_RETRY_INTERVAL = 0.2


async def watch(call: Call) -> None:
    with closing(_Stream(call)) as stream:
        while (request := await call.receive()) is not None:
            await stream.room()
            match request.WhichOneof(ONEOF):
                case "create_request":
                    stream.create(request.create_request)
                case "cancel_request":
                    stream.cancel(request.cancel_request.watch_id)
                case "progress_request":
                    await stream.report_progress()
        await trio.sleep_forever()


class _Stream:
    def __init__(self, call: Call) -> None:
        self.call = call
        self.barrier: float = math.inf
        """The revision of the pending progress response, or infinity if none is pending."""
        self.held_back: list[Signal] = []
        """Signals that wake the watches whose next events are beyond the barrier."""
        self._awaited: _Watcher | None = None
        """The watch that `report_progress` is waiting for to reach the barrier."""
        self._has_reached = trio.Event()
        self._watchers: dict[int, _Watcher] = {}
        self._next_id = 0
        """The next ID to try if the client does not choose one."""
        self._begun = 0
        """The last revision that `takes_now` accepted while the stream had room."""
        self._queue = trio.StrictFIFOLock()
        """Orders the tasks that wait for room in the response."""

    @property
    def has_room(self) -> bool:
        return self.call.exchange.has_room and not self._queue.locked()

    def takes_now(self, revision: int) -> bool:
        """Return whether a watch may send `revision` immediately, without waking its task.

        Once one watch has found room for a revision, the others may exceed the usual limit for that
        revision, because waking their tasks costs ten times as much."""
        if revision > self.barrier:
            return False
        if self.has_room:
            self._begun = revision
            return True
        exchange = self.call.exchange
        return (
            revision == self._begun
            and exchange.unsent < _BURST_BYTES
            and exchange.connection.has_room
        )

    async def room(self) -> None:
        """Wait for room in the response. Watches take turns, so a busy one cannot starve others."""
        if not self.has_room:
            async with self._queue:
                await self.call.room()

    def notify(self, watch_id: int, revision: int | None = None, **fields: object) -> None:
        header = self.call.port.header(revision)
        response = pb.WatchResponse(header=header, watch_id=watch_id, **fields)
        self.call.send_now(self.call.encode(response))

    def create(self, request: Message) -> None:
        request.key = request.key or b"\0"
        if request.range_end not in {b"", b"\0"} and request.range_end <= request.key:
            self._refuse("mvcc: watcher range is empty")
            return
        if request.watch_id and (
            request.watch_id in self._watchers or request.watch_id == NO_WATCH
        ):
            self._refuse("mvcc: duplicate watch ID provided on the WatchStream")
            return
        while self._next_id in self._watchers:
            self._next_id += 1
        try:
            watcher = _Watcher(self, request.watch_id or self._next_id, request)
        except CallFailed as error:
            self._refuse(_reason_of(error))
            return
        if not self.call.exchange.hold(watcher.size):
            self._refuse(OUT_OF_MEMORY.text)
            return
        if not request.watch_id:
            self._next_id += 1
        self._watchers[watcher.id] = watcher
        self.notify(watcher.id, created=True)
        self.call.exchange.retain()
        self.call.port.scheduler.in_task(self.call.paced, watcher.run)

    def close(self) -> None:
        while self._watchers:
            self._watchers.popitem()[1].cancel()

    def _refuse(self, reason: str) -> None:
        self.notify(NO_WATCH, created=True, canceled=True, cancel_reason=reason)

    def cancel(self, watch_id: int, revision: int | None = None, **why: object) -> None:
        if (watcher := self._watchers.pop(watch_id, None)) is not None:
            watcher.cancel()
            self.call.exchange.hold(-watcher.size)
            self.notify(watch_id, revision, canceled=True, **why)
            self.reached(watcher, math.inf)

    async def report_progress(self) -> None:
        """Respond to a progress request once all watches have reached the current revision.

        As in etcd, there is no response if the stream has no watch, or has one that is ahead of
        this node: its client would resume from the older revision, and get events twice."""
        revision = self.call.api.intervals.revision
        if any(watcher.position > revision for watcher in self._watchers.values()):
            return
        self.barrier = revision
        for watcher in list(self._watchers.values()):
            if (
                not watcher.is_cancelled
                and max(watcher.position, watcher.watch.progress) < revision
            ):
                self._awaited = watcher
                self._has_reached = trio.Event()
                watcher.watch.report_at(revision)
                await self._has_reached.wait()
            watcher.position = max(watcher.position, revision)
        if self._watchers:
            self.notify(NO_WATCH, revision)
        self.barrier = math.inf
        while self.held_back:
            self.held_back.pop().set()

    def reached(self, watcher: _Watcher, revision: float) -> None:
        if watcher is self._awaited and revision >= self.barrier:
            self._awaited = None
            self._has_reached.set()


class _Watcher:
    def __init__(self, stream: _Stream, watch_id: int, request: Message) -> None:
        call = stream.call
        start = request.start_revision
        self.id = watch_id
        self.position: int = max(0, start - 1) if start else call.api.intervals.revision
        """All events up to this revision have been sent."""
        self.size = _WATCH_BYTES + len(request.key) + len(request.range_end)
        """The bytes that this watch holds in the port's memory budget."""
        self._scope = trio.CancelScope()
        self.is_cancelled = False
        """Set immediately on cancellation. The task may stop later, and must send nothing more."""
        self._encoded_id = call.encode(pb.WatchResponse(watch_id=watch_id))
        self._stream = stream
        self._notifies: bool = request.progress_notify
        self.watch = call.api.intervals.watch(
            request.key,
            request.range_end,
            after=self.position,
            previous=request.prev_kv,
            caller=call.caller,
            encode=Format(
                type(call),
                puts=pb.FilterType.NOPUT not in request.filters,
                deletions=pb.FilterType.NODELETE not in request.filters,
                previous=request.prev_kv,
                fragments=request.fragment,
            ),
            send_now=self._send_now,
        )

    def cancel(self) -> None:
        self.is_cancelled = True
        self._stream.call.port.wakeups.add(self._scope.cancel)

    async def run(self) -> None:
        try:
            with self._scope, self.watch:
                await self._follow()
        except Exception as error:
            self._stream.call.fail(error)
        finally:
            self.is_cancelled = True
            del self.watch  # break the reference cycle
            self._stream.call.exchange.release()

    async def _follow(self) -> None:
        try:
            while True:
                await self._deliver(await self._next())
        except CallFailed as error:
            if self.is_cancelled:
                return  # another watch may have its ID by now
            # A client would resume after the header's revision, so send revision 0.
            if isinstance(error, Trimmed):
                self._stream.cancel(self.id, 0, compact_revision=error.first + 1)
            else:
                self._stream.cancel(self.id, 0, cancel_reason=_reason_of(error))

    async def _next(self) -> Events:
        with trio.move_on_after(QUIET_INTERVAL if self._notifies else math.inf):
            while True:
                with suppress(Busy):
                    events: Events = await self.watch.next()
                    return events
                await trio.sleep(_RETRY_INTERVAL)
        return Events(self.position, is_progress=self.position <= self._revision)

    @property
    def _revision(self) -> int:
        return self._stream.call.api.intervals.revision

    async def _deliver(self, events: Events) -> None:
        stream = self._stream
        is_due = events.is_progress and self._notifies and stream.barrier == math.inf
        if is_due and stream.has_room and not self.is_cancelled:
            stream.notify(self.id, max(self.position, events.revision))
        if not events.parts:
            self._move(events.revision)
            return
        self._move(events.revision - 1)
        await stream.call.turn(2 + events.size // _BYTES_OF_CALL)
        await stream.room()
        while events.revision > stream.barrier:
            lifted = Signal(stream.call.port.wakeups)
            stream.held_back.append(lifted)
            await lifted.wait()
            await stream.room()
        self._send(self._with_later(events))

    def _with_later(self, events: Events) -> Events:
        """Append later revisions that are ready. As in etcd, a watch that is catching up gets
        several revisions in one response."""
        stream = self._stream
        parts = list(events.parts)
        bytes_left = _BATCH_BYTES - events.size

        def fits(later: Events) -> bool:
            is_fragmented = len(events.parts) > 1 or len(later.parts) > 1
            if is_fragmented:
                return False
            return later.size < bytes_left and later.revision <= stream.barrier

        revision = events.revision
        while (later := self.watch.next_if(fits)) is not None:
            parts += later.parts
            revision = later.revision
            bytes_left -= later.size
        if revision == events.revision:
            return events
        return Events(revision, ([b"".join(stream.call.join(parts))],))

    def _send_now(self, changes: list[Events]) -> bool:
        if not self._stream.takes_now(changes[-1].revision):
            return False
        for events in changes:
            self._send(events)
        return True

    def _send(self, events: Events) -> None:
        call = self._stream.call
        if not self.is_cancelled:
            for first, *more in events.parts:
                header = call.port.encoded_header(call.encode, events.revision)
                call.send_now(call.merge(call.merge(header, self._encoded_id), first), *more)
            self._move(events.revision)

    def _move(self, revision: int) -> None:
        self.position = max(self.position, revision)
        self._stream.reached(self, self.position)


def _reason_of(error: CallFailed) -> str:
    """Return a watch's `cancel_reason`. Raises Failure if the client should resume elsewhere."""
    outcome = status_of(error)
    if outcome.code is Grpc.UNAVAILABLE:
        raise Failure(outcome)
    return as_reason(outcome)

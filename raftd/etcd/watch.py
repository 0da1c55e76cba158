"""The Watch service: `watch` serves a stream, on which the client creates and cancels watches.

Each watch has a task. The answer to a progress request says that all watches of the stream are at
one revision, and clients resume from there. So that revision is a barrier: the answer goes out when
every watch has reached it, and until then none sends anything newer.
"""

from __future__ import annotations

import math
from contextlib import suppress

import trio
from trio.lowlevel import ParkingLot

from raftd.errors import Busy, CallFailed, Trimmed
from raftd.etcd.call import OUT_OF_MEMORY, Call
from raftd.etcd.events import Events, Format
from raftd.etcd.messages import ONEOF, Message, pb
from raftd.etcd.status import Failure, Grpc, status_of

NO_WATCH = -1
QUIET_INTERVAL = 600.0
"""Seconds after which `progress_notify` repeats a revision. It tells a new one much sooner."""
_WATCH_BYTES = 6 << 10
_BYTES_OF_CALL = 2 << 10
_RETRY_INTERVAL = 0.2


async def watch(call: Call) -> None:
    async with trio.open_nursery() as nursery:
        stream = _Stream(call, nursery)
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
    def __init__(self, call: Call, nursery: trio.Nursery) -> None:
        self.call = call
        self.barrier: float = math.inf
        self.lifted = ParkingLot()
        self._behind: set[_Watcher] = set()
        self._nursery = nursery
        self._watchers: dict[int, _Watcher] = {}
        self._next_id = 0
        self._queue = trio.StrictFIFOLock()

    @property
    def has_room(self) -> bool:
        return self.call.exchange.has_room and not self._queue.locked()

    async def room(self) -> None:
        """Watches take turns, so a busy one cannot keep all room for itself."""
        if not self.has_room:
            async with self._queue:
                await self.call.room()

    def tell(self, watch_id: int, revision: int | None = None, **fields: object) -> None:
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
        self._next_id += not request.watch_id
        self._watchers[watcher.id] = watcher
        self.tell(watcher.id, created=True)
        self._nursery.start_soon(watcher.run)

    def _refuse(self, reason: str) -> None:
        self.tell(NO_WATCH, created=True, canceled=True, cancel_reason=reason)

    def cancel(self, watch_id: int, revision: int | None = None, **why: object) -> None:
        if (watcher := self._watchers.pop(watch_id, None)) is not None:
            watcher.is_cancelled = True
            watcher.scope.cancel()
            self.call.exchange.hold(-watcher.size)
            self.tell(watch_id, revision, canceled=True, **why)
            self.reached(watcher, math.inf)

    async def report_progress(self) -> None:
        """As in etcd, a stream without watches gets no answer."""
        revision = self.call.api.intervals.revision
        self._behind = {each for each in self._watchers.values() if each.position < revision}
        if self._behind:
            self.barrier = revision
            for watcher in self._behind:
                watcher.watch.report_at(revision)
            await self.lifted.park()
        elif self._watchers:
            self.tell(NO_WATCH, revision)

    def reached(self, watcher: _Watcher, revision: float) -> None:
        if revision >= self.barrier and watcher in self._behind:
            self._behind.remove(watcher)
            if not self._behind:
                self.tell(NO_WATCH, int(self.barrier))
                self.barrier = math.inf
                self.lifted.unpark_all()


class _Watcher:
    def __init__(self, stream: _Stream, watch_id: int, request: Message) -> None:
        call, start = stream.call, request.start_revision
        self.id = watch_id
        self.position: int = max(0, start - 1) if start else call.api.intervals.revision
        """All events up to this revision have been sent."""
        self.size = _WATCH_BYTES + len(request.key) + len(request.range_end)
        self.scope = trio.CancelScope()
        self.is_cancelled = False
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
                call.encode,
                puts=pb.FilterType.NOPUT not in request.filters,
                deletions=pb.FilterType.NODELETE not in request.filters,
                previous=request.prev_kv,
                fragments=request.fragment,
            ),
            send_now=self._send_now,
        )

    async def run(self) -> None:
        with self.scope, self.watch:
            try:
                while True:
                    await self._deliver(await self._next())
            except CallFailed as error:
                await trio.lowlevel.checkpoint_if_cancelled()  # its id may be another's by now
                if isinstance(error, Trimmed):
                    # A client would resume after the header's revision, so there is none.
                    self._stream.cancel(self.id, 0, compact_revision=error.first + 1)
                else:
                    self._stream.cancel(self.id, 0, cancel_reason=_reason_of(error))
            finally:
                del self.watch  # it refers to this one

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
            stream.tell(self.id, max(self.position, events.revision))
        if not events.parts:
            self._move(events.revision)
            return
        self._move(events.revision - 1)
        await stream.room()
        while events.revision > stream.barrier:
            await stream.lifted.park()
            await stream.room()
        self._send(events)
        await stream.call.turn(2 + sum(map(len, events.parts)) // _BYTES_OF_CALL)

    def _send_now(self, changes: list[Events]) -> bool:
        if not self._stream.has_room or changes[-1].revision > self._stream.barrier:
            return False
        for events in changes:
            self._send(events)
        return True

    def _send(self, events: Events) -> None:
        call = self._stream.call
        if not self.is_cancelled:
            for part in events.parts:
                header = call.port.encoded_header(call.encode, events.revision)
                call.send_now(call.merge(call.merge(header, self._encoded_id), part))
            self._move(events.revision)

    def _move(self, revision: int) -> None:
        self.position = max(self.position, revision)
        self._stream.reached(self, self.position)


def _reason_of(error: CallFailed) -> str:
    """Why a watch is cancelled. Raises Failure if the client should resume it on another node."""
    outcome = status_of(error)
    if outcome.code is Grpc.UNAVAILABLE:
        raise Failure(outcome)
    code = outcome.code.name.title().replace("_", "")
    return f"rpc error: code = {code} desc = {outcome.text}"

"""Watches: streams of changes to keys, served by any node.

    with watches.watch(b"app/", prefix=True, after=None, caller=caller) as watch:
        change = await watch.next()

A watcher gets each revision once and in order, and all changes of a revision together. It has a
position in the history instead of a queue, so unread changes cost no memory. If it falls so far
behind that its part of the history has been trimmed, it gets the error `Trimmed`.

One task reads new changes for all watchers, and sends them to those that wait, because a thousand
tasks that wake up and read would take ten times as long. A watcher that cannot accept them
immediately is woken, and reads together with others at the same position. The task exists only
while there are watchers.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any, Self

import msgspec
import trio

from raftd.api.base.access import (
    DAEMON,
    Action,
    Caller,
    check,
)
from raftd.api.base.limits import within
from raftd.api.kv.endpoints import check_member
from raftd.api.kv.recent_puts import keys_put
from raftd.api.kv.revisions import Encode, Encoded, Revisions, WatchUpdate, changes_in, unchanged
from raftd.api.kv.store import decode_answer
from raftd.api.kv.watch_index import MAX_PASSED_BYTES, Watched, WatchIndex
from raftd.errors import CallFailed, Code, Refused, Trimmed
from raftd.node.node import Node
from raftd.node.requests.lanes import Lane, Reader
from raftd.scheduler.future import Future
from raftd.scheduler.thread_limit import ThreadLimit
from raftd.scheduler.wake_queue import Signal, WakeQueue
from raftd.state_machine.kv import commands, selecting
from raftd.state_machine.kv.queries import Followed, Following, Keys, Latest, Queue, Scope, Touched

PROGRESS_INTERVAL = 5.0
"""Seconds without changes after which a watcher gets a progress notification."""
PAUSE = 0.001
"""Seconds for which changes are batched if there are many changes or many watched keys."""
UNWATCHED_PAUSE = 0.01
"""The same after changes that nobody watched, while each read needs a thread."""
FEW_WATCHED = 256
FEW_EVENTS = 1000
"""More events are encoded in a thread, so that a large revision does not block the event loop."""
READ_TIMEOUT = 60.0
RETRY_INTERVAL = 0.2
_CHANGES = Reader(Lane.CHANGES)

Page = tuple[int, list[Encoded]]
"""The last revision that was searched, and the changes up to that revision."""
_Reading = tuple[Future[Page], trio.CancelScope, dict[Signal, None]]
"""A page that is being read, and the watchers that wait for it."""


def reader_of(caller: Caller) -> Reader:
    return _CHANGES if caller is DAEMON else Reader(Lane.WATCHERS, caller.reader.owner)


class Watches:
    def __init__(self, node: Node) -> None:
        self._node = node
        self._watches: WatchIndex[Watch] = WatchIndex()
        self.reporting: dict[Watch, None] = {}
        """Watchers that have asked for their progress."""
        self._revisions = Revisions()
        self._pages: dict[tuple[Following, Encode], _Reading] = {}
        self._encoding = ThreadLimit(node.core.scheduler, 1)
        self.wakeups = WakeQueue(node.core.scheduler)
        self._is_polling = False
        self.seen = 0
        """Every waiting watcher has received, or was woken for, all changes up to this revision."""

    @property
    def count(self) -> int:
        return sum(1 for _ in self._watches)

    def watch(
        self,
        key: bytes,
        *,
        prefix: bool = False,
        after: int | None = None,
        caller: Caller,
        encode: Encode = unchanged,
        send_now: Callable[[list[Any]], bool] | None = None,
    ) -> Watch:
        """Watch a key or a prefix, starting after the revision `after`, or from now on.

        The watcher receives each `WatchUpdate` as encoded by `encode`. While `next` waits, changes
        go directly to `send_now` instead, unless that returns False."""
        check(caller, Action.READ, key, prefix=prefix)
        within("after", after, 0)
        position = self._node.applied_index if after is None else after
        return Watch(self, (key, prefix), position, send_now, encode, reader_of(caller))

    async def read(
        self, query: Following | Latest | Touched | Queue, reader: Reader = _CHANGES
    ) -> Any:
        """Query this node's applied state, without asking others. Raises Trimmed, CallFailed."""
        body = commands.encode(query)
        answer = await self._node.read(body, stale=True, timeout=READ_TIMEOUT, reader=reader)
        if not isinstance(query, Queue):
            self.check_position(query.after)  # a joining node may just have received its state
        return decode_answer(answer)

    async def page(self, query: Following, encode: Encode, reader: Reader) -> Page:
        """Read and encode a page of changes. Concurrent identical requests share one read, which is
        dropped if all of them are canceled. Raises CallFailed."""

        async def make(scope: trio.CancelScope, waiting: dict[Signal, None]) -> Page:
            try:
                with scope:
                    found: Followed = await self.read(query, reader)
                    if found.rest is None and len(found.events) <= FEW_EVENTS:
                        return encoded(found)
                    return await self._encoding.in_thread(encoded, found)
                return query.after, []  # a watcher that has joined since then asks again
            finally:
                del self._pages[query, encode]
                for signal in waiting:
                    signal.set()

        def encoded(found: Followed) -> Page:
            return found.last, [self._revisions.encoded(each, encode) for each in changes_in(found)]

        if (query, encode) not in self._pages:
            scope = trio.CancelScope()
            waiting = dict[Signal, None]()
            page = self._node.core.scheduler.in_task(make, scope, waiting, failures=(Exception,))
            self._pages[query, encode] = page, scope, waiting
        page, scope, waiting = self._pages[query, encode]
        is_read = Signal(self.wakeups)
        waiting[is_read] = None
        try:
            await is_read.wait()
        finally:
            del waiting[is_read]
            if not waiting:
                scope.cancel()
        return await page

    def check_position(self, revision: int) -> None:
        """Raise Trimmed if the revision belongs to an earlier cluster from whose data this one was
        created. The watcher may have seen changes that were lost."""
        last = self._node.core.machine.began_at - 1
        if revision < last:
            raise Trimmed(last)

    def check_member(self) -> None:
        check_member(self._node)

    def add(self, watch: Watch) -> None:
        self._watches.add(watch)
        if not self._is_polling:
            self._is_polling = True
            self.seen = self._node.applied_index
            self._node.core.scheduler.in_task(self._poll)

    def remove(self, watch: Watch) -> None:
        self._watches.remove(watch)
        self.reporting.pop(watch, None)

    async def _poll(self) -> None:
        """Read new changes and pass them on, as long as anybody watches."""
        while self._watches:
            self.reporting = {watch: None for watch in self.reporting if not watch.report()}
            if self._node.applied_index <= self.seen:
                await self._node.core.progressed.park()
                continue
            try:
                if self._node.applier.has_sessions and self._skip_unwatched():
                    await trio.sleep(UNWATCHED_PAUSE)
                elif len(self._watches) > FEW_WATCHED or not await self._deliver_small():
                    await self._deliver_large()
            except Trimmed as error:
                self._skip_to(error.first)
            except CallFailed as error:
                if error.code == Code.READS_TOO_MUCH:
                    self._skip_to(self._node.applied_index)
                else:  # the state cannot be read now
                    await trio.sleep(RETRY_INTERVAL)
        self._is_polling = False

    def _skip_unwatched(self) -> bool:
        """Skip the new entries if the log shows that nobody watches their changes."""
        applied = self._node.applied_index
        keys = keys_put(self._node.core.state.log, self.seen, applied)
        if keys is None or self._watches.scopes(keys):
            return False
        self.seen = applied
        return True

    def _skip_to(self, revision: int) -> None:
        """Skip to `revision`, and wake all watchers to read the skipped changes themselves."""
        self.seen = revision
        for watch in self._watches:
            watch.wake()

    async def _deliver_small(self) -> bool:
        """Deliver new changes with one quick read. Returns False if there are too many."""
        found: Followed = await self.read(Latest(self.seen))
        if found.last <= self.seen:
            return False
        # An entry without changes may have closed a lease. A standby then waits for the next one.
        if not self._deliver(found) and found.events and self._node.applier.has_sessions:
            await trio.sleep(UNWATCHED_PAUSE)
        return True

    async def _deliver_large(self) -> None:
        await trio.sleep(PAUSE)
        touched: Keys = await self.read(Touched(self.seen))
        scopes = self._watches.scopes(touched.keys)
        previous = any(scope and scope.previous for scope in scopes)
        if not scopes:
            self.seen = touched.last
        while self.seen < touched.last:
            self._deliver(await self._read_new(previous))

    async def _read_new(self, previous: bool) -> Any:
        if previous:
            with suppress(Refused):  # too large: watchers that want previous values read them
                return await self.read(Following(b"", True, self.seen, None, MAX_PASSED_BYTES))
        return await self.read(Following(b"", True, self.seen))

    def _deliver(self, found: Followed) -> bool:
        """Deliver changes, and return whether anybody watches them. This must not await: a waiting
        watcher has everything up to `seen`."""
        self.seen = found.last
        if found.rest is not None:
            found = msgspec.structs.replace(found, events=(*found.events, *found.rest.drain()))
        if is_watched := self._watches.pass_on(found):
            self._node.hurry()
        return is_watched


class Watch:
    """One watcher. It is a context manager, and watches until the context exits."""

    def __init__(
        self,
        watches: Watches,
        watched: Watched,
        position: int,
        send_now: Callable[[list[Any]], bool] | None = None,
        encode: Encode = unchanged,
        reader: Reader = _CHANGES,
    ) -> None:
        self._reader = reader
        self.encode = encode
        self._watches = watches
        self.watched = watched
        self.scope: Scope | None = None
        """Narrows `watched`. Set it before the context begins."""
        self.admit: Callable[[], Awaitable[None]] | None = None
        """A check that must succeed before the watcher receives anything."""
        self._send_now = send_now
        self._asked = 0
        """The watcher wants a notification once it has received everything up to this revision."""
        self._position = position
        """All changes up to this revision have been read."""
        self._delivered = position
        """The last revision that the watcher has received."""
        self._changes: deque[Encoded] = deque()
        self._current: Encoded | None = None
        """What the watcher is sending. Others can share it while it is kept here."""
        self._wakeup: Signal | None = None
        """Set to end the current wait for changes. None while `next` is not waiting."""

    def __enter__(self) -> Self:
        self._watches.add(self)
        return self

    def __exit__(self, *_: object) -> None:
        self._watches.remove(self)

    def wake(self) -> None:
        if self._wakeup is not None:
            self._wakeup.set()

    @property
    def progress(self) -> int:
        """While `next` waits, the revision up to which all changes were delivered; else 0."""
        return 0 if self._wakeup is None or self._wakeup.is_set() else self._watches.seen

    def report_at(self, revision: int) -> None:
        """Notify the watcher as soon as it has received all changes up to `revision`. `next` then
        returns a Change without events, unless one with events has reached that revision."""
        self._asked = revision
        if not self.report():
            self._watches.reporting[self] = None

    def report(self) -> bool:
        """End the wait for changes if that is due. Returns False if it is too early."""
        seen = self._watches.seen
        if seen < self._asked:
            return False
        if self._wakeup is not None and not self._wakeup.is_set():
            self._position = max(self._position, seen)
            self._wakeup.set()
        return True

    def pass_on(self, first: int, last: int, encoded: list[Any] | None) -> None:
        """Offer the new revisions `first` to `last` to a waiting watcher. If they are not encoded,
        cannot be sent now, or were partly read already, wake `next` to read them instead."""
        if self._wakeup is None or self._wakeup.is_set():
            return  # it reads anyway
        if self._position < first:
            self._position = first - 1  # there was no change for it before
            if encoded and self._send_now is not None and self._send_now(encoded):
                self._position = self._delivered = last
                return
        self._wakeup.set()

    async def next(self) -> Any:
        """Return the next revision with changes, or a progress notification after an idle period.
        Raises Trimmed if the watcher has fallen too far behind, and CallFailed."""
        self._current = None
        if self.admit is not None:
            await self.admit()
            self.admit = None
        while not self._changes:
            await self._read()
            if self._changes:
                break
            is_asked = self._delivered < self._asked <= self._position
            if not is_asked and await self._wait_for_change():
                continue
            if self._reader is not _CHANGES:
                self._watches.check_member()  # or the watch would stay silent permanently
            # Nobody has woken this one, so there was no change for it up to there.
            self._position = max(self._position, self._watches.seen)
            if self._position > self._delivered:
                self._changes.append(
                    Encoded(self._position, self.encode(WatchUpdate(self._position)))
                )
        return self._take()

    def next_if(self, is_wanted: Callable[[Any], bool]) -> Any:
        """Return the next change if it has already been read and is wanted, or else None."""
        return self._take() if self._changes and is_wanted(self._changes[0].data) else None

    def _take(self) -> Any:
        change = self._current = self._changes.popleft()
        self._delivered = change.revision
        return change.data

    async def _wait_for_change(self) -> bool:
        """Wait up to PROGRESS_INTERVAL to be woken, and return whether that happened."""
        self._wakeup = wakeup = Signal(self._watches.wakeups)
        try:
            with trio.move_on_after(PROGRESS_INTERVAL):
                await wakeup.wait()
            return wakeup.is_set()  # maybe at the very end of the wait
        finally:
            self._wakeup = None

    async def _read(self) -> None:
        """Read the next changes, if any. One page may cover only part of the history."""
        while self._position < self._watches.seen and not self._changes:
            await self._read_page(self._position)

    async def _read_page(self, after: int) -> None:
        previous_bytes = selecting.MAX_BYTES if self.scope and self.scope.previous else 0
        query = Following(*self.watched, after, self.scope, previous_bytes)
        last, changes = await self._watches.page(query, self.encode, self._reader)
        self._position = max(self._position, last)
        self._changes += changes

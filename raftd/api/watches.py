"""Changes of keys as they happen, on any node.

    with watches.watch(b"app/", prefix=True, after=None, caller=caller) as watch:
        change = await watch.next()

A watcher gets each revision once and in order, and all changes of a revision together. It has a
position in the history and no queue, so what it does not take costs no memory. If it is so late
that its part of the history has been trimmed, it gets the error `Trimmed`.

One task reads new changes for all watchers, and sends them to those that wait, because a thousand
tasks that wake up and read would take ten times as long. A watcher that cannot take them at once is
woken, and reads for itself. While nobody watches, there is no such task.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Callable, Iterable
from itertools import chain, groupby
from operator import attrgetter
from types import TracebackType
from typing import Any, Self

import msgspec
import trio

from raftd.api.access import (
    Action,
    Caller,
    check,
)
from raftd.api.limits import within
from raftd.api.store import decode_answer
from raftd.errors import CallFailed, Trimmed
from raftd.node.node import Node
from raftd.state_machine.kv import commands
from raftd.state_machine.kv.queries import Event, Followed, Following, Keys, Touched

PROGRESS_INTERVAL = 5.0
"""Seconds after which a watcher without changes is told how far it has come."""
PAUSE = 0.001
"""Seconds in which changes gather before the watchers get them."""
READ_TIMEOUT = 60.0

Watched = tuple[bytes, bool]
"""A key, or, if True, all keys that start with it."""


class Change(msgspec.Struct, frozen=True):
    """All changes of one revision to the watched keys. Without `events`, there were none up to that
    revision."""

    revision: int
    events: tuple[Event, ...] = ()


class Watches:
    def __init__(self, node: Node) -> None:
        self._node = node
        self._watches: defaultdict[Watched, set[Watch]] = defaultdict(set)
        self._is_looking = False
        self.seen = 0
        """Watchers that wait have got, or were woken for, all changes up to this revision."""

    def watch(
        self,
        key: bytes,
        *,
        prefix: bool = False,
        after: int | None = None,
        caller: Caller,
        encode: Callable[[list[Change]], Any] = list,
        send_now: Callable[[Any], bool] | None = None,
    ) -> Watch:
        """Changes of a key, or of all keys that start with it, after a revision, or from now on.

        While `next` waits, `send_now` gets changes instead, unless it returns False."""
        check(caller, Action.READ, key, prefix=prefix)
        within("after", after, 0)
        position = self._node.applied_index if after is None else after
        return Watch(self, (key, prefix), position, send_now, encode)

    async def read(self, query: Following | Touched) -> Any:
        """What this node has applied: it asks no other. Raises Trimmed, CallFailed."""
        body = commands.encode(query)
        answer = await self._node.read(body, stale=True, timeout=READ_TIMEOUT)
        return decode_answer(answer)

    def check_position(self, revision: int) -> None:
        """Raises Trimmed if the revision belongs to an older cluster, from whose data this one was
        made. The watcher may have seen changes that were lost."""
        last = self._node.core.machine.began_at - 1
        if revision < last:
            raise Trimmed(last)

    def add(self, watch: Watch) -> None:
        self._watches[watch.watched].add(watch)
        if not self._is_looking:
            self._is_looking = True
            self.seen = self._node.applied_index
            self._node.core.scheduler.in_task(self._look)

    def remove(self, watch: Watch) -> None:
        watches = self._watches[watch.watched]
        watches.discard(watch)
        if not watches:
            del self._watches[watch.watched]

    async def _look(self) -> None:
        """Read new changes and pass them on, as long as anybody watches."""
        while self._watches:
            if self._node.applied_index <= self.seen:
                await self._node.core.progressed.park()
                await trio.sleep(PAUSE)
                continue
            try:
                touched: Keys = await self.read(Touched(self.seen))
                if not any(self._who_watch(touched.keys).values()):
                    self.seen = touched.last
                while self.seen < touched.last:
                    self._pass_on(await self.read(Following(b"", True, self.seen)))
            except Trimmed as error:
                self.seen = error.first
                for watch in chain.from_iterable(self._watches.values()):
                    watch.wake()
            except CallFailed:  # the node is too busy
                await trio.sleep(PAUSE)
        self._is_looking = False

    def _pass_on(self, found: Followed) -> None:
        """Nothing may wait in here: a watcher that waits has always got everything up to `seen`."""
        self.seen = found.last
        watched = self._who_watch({event.key for event in found.events})
        theirs: defaultdict[Watched, defaultdict[int, list[Event]]]
        theirs = defaultdict(lambda: defaultdict(list))
        for event in found.events:
            for keys in watched[event.key]:
                theirs[keys][event.revision].append(event)
        for keys, revisions in theirs.items():
            changes = [Change(revision, tuple(events)) for revision, events in revisions.items()]
            encoded = {each: each(changes) for each in {w.encode for w in self._watches[keys]}}
            for watch in self._watches[keys]:
                watch.pass_on(changes, encoded[watch.encode])

    def _who_watch(self, keys: Iterable[bytes]) -> dict[bytes, set[Watched]]:
        """For each of these keys, what includes it and has watchers."""
        lengths = {len(key) for key, prefix in self._watches if prefix}
        return {
            key: {(key, False), *((key[:length], True) for length in lengths)}
            & self._watches.keys()
            for key in keys
        }


class Watch:
    """Use it as a context: it watches until the end of that."""

    def __init__(
        self,
        watches: Watches,
        watched: Watched,
        position: int,
        send_now: Callable[[Any], bool] | None = None,
        encode: Callable[[list[Change]], Any] = list,
    ) -> None:
        self.encode = encode
        self._watches = watches
        self.watched = watched
        self._send_now = send_now
        self._position = position
        """All changes up to this revision have been read."""
        self._told = position
        """The last revision that the watcher has got."""
        self._changes: deque[Change] = deque()
        self._news: trio.Event | None = None
        """Ends the wait for changes; None: there is no wait."""

    def __enter__(self) -> Self:
        self._watches.add(self)
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._watches.remove(self)

    def wake(self) -> None:
        if self._news is not None:
            self._news.set()

    def pass_on(self, changes: list[Change], encoded: Any) -> None:
        """These are new. If they cannot be sent now, or some were read before, `next` reads."""
        if self._news is None or self._news.is_set():
            return  # it reads anyway
        first = changes[0].revision
        if self._position < first:
            self._position = first - 1  # there was no change for it before
            if self._send_now is not None and self._send_now(encoded):
                self._position = self._told = changes[-1].revision
                return
        self._news.set()

    async def next(self) -> Change:
        """The next revision with changes, or after a while how far the watch has come. Raises
        Trimmed if it is too late, and CallFailed."""
        while not self._changes:
            await self._read()
            if self._changes:
                break
            if await self._has_news():
                continue
            # Nobody has woken this one, so there was no change for it up to there.
            self._position = max(self._position, self._watches.seen)
            if self._position > self._told:
                self._changes.append(Change(self._position))
        change = self._changes.popleft()
        self._told = change.revision
        return change

    async def _has_news(self) -> bool:
        """Wait for that, but not for long."""
        self._news = news = trio.Event()
        try:
            with trio.move_on_after(PROGRESS_INTERVAL):
                await news.wait()
            return news.is_set()  # maybe at the very end of the wait
        finally:
            self._news = None

    async def _read(self) -> None:
        """The next changes, if there are any. One answer may only have looked at a part."""
        while self._position < self._watches.seen and not self._changes:
            self._watches.check_position(self._position)
            found = await self._watches.read(Following(*self.watched, self._position))
            self._position = max(self._position, found.last)
            for revision, events in groupby(found.events, attrgetter("revision")):
                self._changes.append(Change(revision, tuple(events)))

"""The changes of a revision as etcd's events: `Format`. Watchers with equal formats share them."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

import msgspec

from raftd.api.revisions import Change
from raftd.etcd.call import MAX_REQUEST_BYTES, Call
from raftd.etcd.messages import Message, pb
from raftd.etcd.responses import fill_item
from raftd.http.output import Pieces
from raftd.state_machine.kv.packing import PAGE_BYTES, Packed
from raftd.state_machine.kv.queries import Event, Item

_EVENT_BYTES = 100


class Events(NamedTuple):
    """`parts` are encoded WatchResponses that lack the header and the watch's id, in pieces."""

    revision: int
    parts: tuple[Pieces, ...] = ()
    is_progress: bool = False

    @property
    def size(self) -> int:
        return sum(len(piece) for part in self.parts for piece in part)


class Format(msgspec.Struct, frozen=True):
    """What a watcher wants of the changes. Calling it encodes one, also in a thread."""

    protocol: type[Call]
    puts: bool
    deletions: bool
    previous: bool
    fragments: bool

    def __call__(self, change: Change) -> Events:
        parts: list[Pieces] = []
        pages: list[Pieces] = []
        page, in_page, in_part = pb.WatchResponse(), 0, 0
        for event, previous in self._wanted(change):
            size = _size(event) + (_size(previous) if previous else 0)
            ends_part = self.fragments and in_part and in_part + size > MAX_REQUEST_BYTES
            if ends_part or in_page >= PAGE_BYTES:
                pages.append([self.protocol.encode(page)])
                page, in_page = pb.WatchResponse(), 0
            if ends_part:
                first, *more = self.protocol.join(pages)
                mark = self.protocol.encode(pb.WatchResponse(fragment=True))
                parts.append([self.protocol.merge(mark, first), *more])
                pages, in_part = [], 0
            _fill(page.events.add(), event, previous)
            in_page += size
            in_part += size
        if in_page:
            pages.append([self.protocol.encode(page)])
            parts.append(self.protocol.join(pages))
        return Events(change.revision, tuple(parts), not change.events)

    def _wanted(self, change: Change) -> Iterator[tuple[Event, Item | None]]:
        """Events with the version that their key had before the revision, which can change a key
        twice."""
        events, revision = change.events, change.revision
        twice = {
            each.key
            for each in (events if self.previous else ())
            if each.previous and each.previous.modified == revision
        }
        before: dict[bytes, Item | None] = {}
        for event in events.drain() if isinstance(events, Packed) else events:
            previous = event.previous
            if event.key in twice:
                previous = before.setdefault(event.key, previous)
            if self.deletions if event.value is None else self.puts:
                yield event, previous if self.previous and event.version != 1 else None


def _size(version: Event | Item) -> int:
    return len(version.key) + len(version.value or b"") + _EVENT_BYTES


def _fill(message: Message, event: Event, previous: Item | None) -> None:
    kv = message.kv
    kv.key, kv.mod_revision = event.key, event.revision
    if event.value is None:
        message.type = pb.EventType.DELETE
    else:
        kv.value, kv.lease = event.value, event.lease
        kv.create_revision, kv.version = event.created, event.version
    if previous is not None:
        fill_item(message.prev_kv, previous)

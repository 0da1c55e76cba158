"""The changes of a revision as etcd's events: `Format`. Watchers with equal formats share them."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

import msgspec

from raftd.api.revisions import Change
from raftd.etcd.call import MAX_REQUEST_BYTES
from raftd.etcd.kv import fill_item
from raftd.etcd.messages import Message, pb
from raftd.state_machine.kv.queries import Event, Item

_EVENT_BYTES = 100


class Events(NamedTuple):
    """`parts` are encoded WatchResponses that lack the header and the watch's id."""

    revision: int
    parts: tuple[bytes, ...] = ()
    is_progress: bool = False

    @property
    def size(self) -> int:
        return sum(map(len, self.parts))


class Format(msgspec.Struct, frozen=True):
    encode: Callable[[Message], bytes]
    puts: bool
    deletions: bool
    previous: bool
    fragments: bool

    def __call__(self, change: Change) -> Events:
        parts, response, size = [], pb.WatchResponse(), 0
        before: dict[bytes, Item | None] = {}
        for event in change.events:
            before.setdefault(event.key, event.previous)  # a revision can change a key twice
            if not (self.deletions if event.value is None else self.puts):
                continue
            previous = before[event.key] if self.previous and event.version != 1 else None
            more = _size(event) + (_size(previous) if previous else 0)
            if self.fragments and size and size + more > MAX_REQUEST_BYTES:
                response.fragment = True
                parts.append(self.encode(response))
                response, size = pb.WatchResponse(), 0
            _fill(response.events.add(), event, previous)
            size += more
        if size:
            parts.append(self.encode(response))
        return Events(change.revision, tuple(parts), not change.events)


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

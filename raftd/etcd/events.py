"""Encodes a revision's changes as etcd events. Watchers with equal `Format`s share the result."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

import msgspec

from raftd.api.kv.revisions import WatchUpdate
from raftd.etcd.call import MAX_REQUEST_BYTES, Call
from raftd.etcd.messages import Message, pb
from raftd.etcd.responses import fill_item
from raftd.http.output import Pieces
from raftd.state_machine.kv.packing import PAGE_BYTES, Packed
from raftd.state_machine.kv.queries import Event, Item

_EVENT_BYTES = 100
"""The estimated encoded size of an event, excluding its key and value."""


class Events(NamedTuple):
    """The encoded events of one revision, or of several up to `revision`."""

    revision: int
    parts: tuple[Pieces, ...] = ()
    """Encoded WatchResponses without the header and watch ID. There are several if the response is
    fragmented, and none if there is no event to send."""
    is_progress: bool = False
    """This only reports that the watch has reached `revision`. False if events were filtered."""

    @property
    def size(self) -> int:
        return sum(len(piece) for part in self.parts for piece in part)


class Format(msgspec.Struct, frozen=True):
    """A watcher's protocol and options. Calling it encodes a change, and is safe in a thread."""

    protocol: type[Call]
    puts: bool
    deletions: bool
    previous: bool
    """Include each key's previous version: etcd's `prev_kv`."""
    fragments: bool
    """Split a revision into several responses of about MAX_REQUEST_BYTES: etcd's `fragment`."""

    def __call__(self, change: WatchUpdate) -> Events:
        parts: list[Pieces] = []
        pages: list[Pieces] = []
        page = pb.WatchResponse()
        in_page = 0
        in_part = 0
        for event, previous in self._wanted(change):
            size = _size(event) + (_size(previous) if previous else 0)
            ends_part = self.fragments and in_part and in_part + size > MAX_REQUEST_BYTES
            if ends_part or in_page >= PAGE_BYTES:
                pages.append([self.protocol.encode(page)])
                page = pb.WatchResponse()
                in_page = 0
            if ends_part:
                first, *more = self.protocol.join(pages)
                mark = self.protocol.encode(pb.WatchResponse(fragment=True))
                parts.append([self.protocol.merge(mark, first), *more])
                pages = []
                in_part = 0
            _fill(page.events.add(), event, previous)
            in_page += size
            in_part += size
        if in_page:
            pages.append([self.protocol.encode(page)])
            parts.append(self.protocol.join(pages))
        return Events(change.revision, tuple(parts), not change.events)

    def _wanted(self, change: WatchUpdate) -> Iterator[tuple[Event, Item | None]]:
        """Yield the events that pass the filters, each with its previous version if requested.

        A revision can change a key twice. Both events then get the version from before it."""
        changed_twice = set()
        if self.previous:
            for event in change.events:
                if event.previous and event.previous.modified == change.revision:
                    changed_twice.add(event.key)
        before_revision: dict[bytes, Item | None] = {}
        events = change.events.drain() if isinstance(change.events, Packed) else change.events
        for event in events:
            previous = event.previous
            if event.key in changed_twice:
                previous = before_revision.setdefault(event.key, previous)
            is_wanted = self.deletions if event.value is None else self.puts
            if not is_wanted:
                continue
            # An event with version 1 creates its key, so it has no previous version.
            if self.previous and event.version != 1:
                yield event, previous
            else:
                yield event, None


def _size(version: Event | Item) -> int:
    return len(version.key) + len(version.value or b"") + _EVENT_BYTES


def _fill(message: Message, event: Event, previous: Item | None) -> None:
    kv = message.kv
    kv.key = event.key
    kv.mod_revision = event.revision
    if event.value is None:
        message.type = pb.EventType.DELETE
    else:
        kv.value = event.value
        kv.lease = event.lease
        kv.create_revision = event.created
        kv.version = event.version
    if previous is not None:
        fill_item(message.prev_kv, previous)

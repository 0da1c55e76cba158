"""The changes of a revision, encoded once for all watchers that need them: `Revisions.encoded`."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from itertools import groupby
from operator import attrgetter
from typing import Any
from weakref import WeakValueDictionary

import msgspec

from raftd.state_machine.kv.packing import Packed
from raftd.state_machine.kv.queries import Event, Followed


class WatchUpdate(msgspec.Struct, frozen=True):
    """All changes to the watched keys in one revision. Without `events`, it is a progress
    notification: there were no further changes up to that revision."""

    revision: int
    events: tuple[Event, ...] | Packed = ()


Encode = Callable[[WatchUpdate], Any]
"""Encodes a change for a protocol. Watchers that pass the same function share its results."""


class Encoded(msgspec.Struct, frozen=True, weakref=True):
    revision: int
    data: Any


def unchanged(change: WatchUpdate) -> WatchUpdate:
    return change


def changes_of(events: Iterable[Event]) -> list[WatchUpdate]:
    by_revision = groupby(events, attrgetter("revision"))
    return [WatchUpdate(revision, tuple(each)) for revision, each in by_revision]


def changes_in(found: Followed) -> list[WatchUpdate]:
    if found.rest is None:
        return changes_of(found.events)
    found.rest.prepend(found.events)
    return [WatchUpdate(found.events[0].revision, found.rest)]


class Revisions:
    """A cache of encoded revisions. An entry lasts only while some watcher references it."""

    def __init__(self) -> None:
        self._known: WeakValueDictionary[object, Encoded] = WeakValueDictionary()

    def encoded(self, change: WatchUpdate, encode: Encode) -> Encoded:
        """Return the encoded change, from the cache if possible.

        A watcher sees a contiguous run of the revision's sorted keys, with or without those under
        raftd/. The first key, the last key and the count therefore identify the events."""
        keys = [event.key for event in change.events]
        has_previous = any(event.previous for event in change.events)
        identity = encode, change.revision, min(keys), max(keys), len(keys), has_previous
        found = self._known.get(identity)
        if found is None:
            found = self._known[identity] = Encoded(change.revision, encode(change))
        return found

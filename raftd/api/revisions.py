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


class Change(msgspec.Struct, frozen=True):
    """All changes of one revision to the watched keys. Without `events`, there were none up to that
    revision."""

    revision: int
    events: tuple[Event, ...] | Packed = ()


Encode = Callable[[Change], Any]
"""Makes what a protocol sends. Watchers share its results if they give the same function."""


class Encoded(msgspec.Struct, frozen=True, weakref=True):
    revision: int
    data: Any


def unchanged(change: Change) -> Change:
    return change


def changes_of(events: Iterable[Event]) -> list[Change]:
    by_revision = groupby(events, attrgetter("revision"))
    return [Change(revision, tuple(each)) for revision, each in by_revision]


def changes_in(found: Followed) -> list[Change]:
    if found.rest is None:
        return changes_of(found.events)
    found.rest.prepend(found.events)
    return [Change(found.events[0].revision, found.rest)]


class Revisions:
    """It remembers an encoded revision only as long as some watcher has it."""

    def __init__(self) -> None:
        self._known: WeakValueDictionary[object, Encoded] = WeakValueDictionary()

    def encoded(self, change: Change, encode: Encode) -> Encoded:
        """A watcher sees a run of the revision's sorted keys, with or without those under raftd/.
        So its ends and its length identify the events."""
        keys = [event.key for event in change.events]
        has_previous = any(event.previous for event in change.events)
        identity = encode, change.revision, min(keys), max(keys), len(keys), has_previous
        found = self._known.get(identity)
        if found is None:
            found = self._known[identity] = Encoded(change.revision, encode(change))
        return found

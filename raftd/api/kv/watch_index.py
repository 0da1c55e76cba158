"""An index of watchers by key. `WatchIndex.pass_on` delivers new changes to matching watchers.

Watchers are indexed by key or prefix. The watcher of an interval is indexed by the common prefix of
the interval, together with its `Scope`. Watchers with the same scope share the work.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from itertools import accumulate
from operator import itemgetter
from typing import Any, Generic, Protocol, TypeVar

from raftd.api.kv.revisions import Encode, WatchUpdate, changes_of
from raftd.scheduler.time_slice import TimeSlice
from raftd.state_machine.kv import intervals
from raftd.state_machine.kv.history import MAX_FOLLOWED_BYTES, size_of
from raftd.state_machine.kv.queries import Followed, Scope

MAX_PASSED_BYTES = 512 << 10
MAX_SENDS = 4096
MAX_SECONDS = 0.04
"""The limits for one turn of the event loop: the bytes to encode, the revisions times their
watchers, and the time. Any remaining watchers are only woken, and read the changes themselves."""
_BYTES_OF_SEND = 4 << 10
"""Copying this many bytes to a watcher counts as one more send."""

Watched = tuple[bytes, bool]
"""A key, and whether it is a prefix."""


class Watcher(Protocol):
    """What the index uses of a `Watch`."""

    watched: Watched
    scope: Scope | None
    encode: Encode

    def pass_on(self, first: int, last: int, encoded: list[Any] | None) -> None: ...


W = TypeVar("W", bound=Watcher)


class WatchIndex(Generic[W]):
    def __init__(self) -> None:
        self._watches: dict[Watched, dict[Scope | None, dict[W, None]]] = {}

    def __len__(self) -> int:
        return len(self._watches)

    def __iter__(self) -> Iterator[W]:
        for scopes in self._watches.values():
            for watches in scopes.values():
                yield from watches

    def add(self, watch: W) -> None:
        self._watches.setdefault(watch.watched, {}).setdefault(watch.scope, {})[watch] = None

    def remove(self, watch: W) -> None:
        scopes = self._watches[watch.watched]
        del scopes[watch.scope][watch]
        if not scopes[watch.scope]:
            del scopes[watch.scope]
        if not scopes:
            del self._watches[watch.watched]

    def scopes(self, keys: Iterable[bytes]) -> list[Scope | None]:
        """Return the scopes of the watchers that see any of these keys."""
        return [scope for scope, _, _ in self._groups(sorted(keys))]

    def pass_on(self, found: Followed) -> bool:
        """Deliver the changes to their watchers. Return whether there were any watchers."""
        events = found.events
        order = sorted(range(len(events)), key=lambda place: events[place].key)
        sizes = [0, *accumulate(size_of(events[place]) for place in order)]
        bytes_left = MAX_PASSED_BYTES
        sends_left = MAX_SENDS
        time = TimeSlice(MAX_SECONDS)
        groups = [*self._groups([events[place].key for place in order])]
        for scope, watches, runs in groups:
            size = sum(sizes[end] - sizes[start] for start, end in runs)
            is_incomplete = scope is not None and scope.previous and not found.has_previous
            if is_incomplete or size > min(bytes_left, MAX_FOLLOWED_BYTES) or time.is_over():
                for watch in watches:
                    watch.pass_on(events[0].revision, found.last, None)
                continue
            bytes_left -= size
            places = sorted(place for start, end in runs for place in order[start:end])
            changes = changes_of(events[place] for place in places)
            sends_per_watcher = len(changes) + size // _BYTES_OF_SEND
            served = _send(changes, watches, sends_left // sends_per_watcher, time)
            sends_left -= served * sends_per_watcher
        return bool(groups)

    def _groups(
        self, keys: list[bytes]
    ) -> Iterator[tuple[Scope | None, Iterable[W], list[tuple[int, int]]]]:
        """Yield each group of watchers that see the same slices of these sorted keys."""
        for watched, run in self._matching(keys).items():
            for scope, watches in self._watches[watched].items():
                runs = [run] if scope is None else intervals.runs(keys, scope.key, scope.end)
                if runs:
                    yield scope, watches, runs

    def _matching(self, keys: list[bytes]) -> dict[Watched, tuple[int, int]]:
        """Map each watched key or prefix to the slice of these sorted keys that it matches."""
        lengths = {len(key) for key, prefix in self._watches if prefix}
        candidates: Iterable[Watched] = self._watches
        # With few keys, looking up each key and its prefixes is cheaper than trying every watcher.
        if len(keys) * (len(lengths) + 1) < len(self._watches):
            prefixes = {(key[:length], True) for key in keys for length in lengths}
            candidates = sorted((prefixes | {(key, False) for key in keys}) & self._watches.keys())
        slices = {}
        for key, prefix in candidates:
            compared_part = itemgetter(slice(len(key) if prefix else None))
            start = bisect_left(keys, key)
            end = bisect_right(keys, key, start, key=compared_part)
            if start < end:
                slices[key, prefix] = start, end
        return slices


def _send(
    changes: list[WatchUpdate], watches: Iterable[Watcher], most: int, time: TimeSlice
) -> int:
    """Offer the changes to at most `most` watchers, and return to how many. Wake the others."""
    first = changes[0].revision
    last = changes[-1].revision
    sent = 0
    encoded: dict[Encode, list[Any]] = {}
    for watch in watches:
        if sent == most or time.is_over():
            watch.pass_on(first, last, None)
            continue
        if watch.encode not in encoded:
            encoded[watch.encode] = [*map(watch.encode, changes)]
        watch.pass_on(first, last, encoded[watch.encode])
        sent += 1
    return sent

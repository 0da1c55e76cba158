"""Pagination: `Keys` and `Past` build the successive calls that read a long result.

while (call := keys.next_call()) is not None:
    items = keys.take(ANSWER)
"""

from __future__ import annotations

from raftd.client import calls
from raftd.client.calls import Call, KeysPage, PastPage
from raftd.client.errors import ProtocolViolation
from raftd.client.values import Event, Item, Text


class Keys:
    """Pages through the keys that begin with `prefix`. All pages are read at the same revision."""

    def __init__(
        self,
        prefix: Text,
        *,
        limit: int | None = None,
        revision: int | None = None,
        stale: bool = False,
    ) -> None:
        self.revision = revision
        self._prefix = prefix
        self._left = limit
        self._stale = stale
        self._after: str | None = None
        self._more = limit is None or limit > 0

    def next_call(self) -> Call[KeysPage] | None:
        if not self._more:
            return None
        return calls.keys(
            self._prefix,
            after=self._after,
            limit=self._left,
            revision=self.revision,
            stale=self._stale,
        )

    def take(self, page: KeysPage) -> tuple[Item, ...]:
        if page.more and (not page.items or page.items[-1].key == self._after):
            raise ProtocolViolation("the daemon reported more keys but did not return them")
        self.revision = page.revision or None
        self._more = page.more
        if page.items:
            self._after = page.items[-1].key
        if self._left is not None:
            self._left -= len(page.items)
            self._more &= self._left > 0
        return page.items


class Past:
    """Pages through the changes of `key`, or of all keys with that prefix, newest first."""

    def __init__(self, key: Text, *, prefix: bool, before: int | None, limit: int | None) -> None:
        self._key = key
        self._prefix = prefix
        self._before = before
        self._left = limit
        self._more = limit is None or limit > 0

    def next_call(self) -> Call[PastPage] | None:
        if not self._more:
            return None
        return calls.history(self._key, prefix=self._prefix, before=self._before, limit=self._left)

    def take(self, page: PastPage) -> tuple[Event, ...]:
        if page.more and (not page.events or page.events[-1].revision == self._before):
            raise ProtocolViolation("the daemon reported more changes but did not return them")
        self._more = page.more
        if page.events:
            self._before = page.events[-1].revision
        # A page can exceed the limit, because the events of one revision are never split.
        events = page.events[: self._left]
        if self._left is not None:
            self._left -= len(events)
            self._more &= self._left > 0
        return events

"""`HistoryPager`: builds the successive calls that read a long history, like `paging.Keys`."""

from __future__ import annotations

from raftd.client import calls
from raftd.client.errors import ProtocolViolation
from raftd.client.values import Event, Text


class HistoryPager:
    """Pages through the changes of `key`, or of all keys with that prefix, newest first."""

    def __init__(
        self, key: Text, *, prefix: bool, before: int | None, limit: int | None, stale: bool = False
    ) -> None:
        self._key = key
        self._prefix = prefix
        self._before = before
        self._remaining = limit
        self._stale = stale
        self._more = limit is None or limit > 0

    def next_call(self) -> calls.Call[calls.HistoryPage] | None:
        if not self._more:
            return None
        return calls.history(
            self._key,
            prefix=self._prefix,
            before=self._before,
            limit=self._remaining,
            stale=self._stale,
        )

    def take(self, page: calls.HistoryPage) -> tuple[Event, ...]:
        if page.more and (not page.events or page.events[-1].revision == self._before):
            raise ProtocolViolation("the daemon reported more changes but did not return them")
        self._more = page.more
        if page.events:
            self._before = page.events[-1].revision
        # A page can exceed the limit, because the events of one revision are never split.
        events = page.events[: self._remaining]
        if self._remaining is not None:
            self._remaining -= len(events)
            self._more &= self._remaining > 0
        return events

"""Pagination: `Keys` builds the successive calls that read a long result.

while (call := keys.next_call()) is not None:
    items = keys.take(REPLY)
"""

from __future__ import annotations

from raftd.client import calls
from raftd.client.calls import Call, KeysPage
from raftd.client.errors import ProtocolViolation
from raftd.client.values import Item, Text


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
        self._remaining = limit
        self._stale = stale
        self._after: str | None = None
        self._more = limit is None or limit > 0

    def next_call(self) -> Call[KeysPage] | None:
        if not self._more:
            return None
        return calls.keys(
            self._prefix,
            after=self._after,
            limit=self._remaining,
            revision=self.revision,
            stale=self._stale,
        )

    def take(self, page: KeysPage) -> tuple[Item, ...]:
        if page.more and (not page.items or page.items[-1].key == self._after):
            raise ProtocolViolation("the daemon reported more keys but did not return them")
        self.revision = page.revision
        self._more = page.more
        if page.items:
            self._after = page.items[-1].key
        if self._remaining is not None:
            self._remaining -= len(page.items)
            self._more &= self._remaining > 0
        return page.items

"""`Position`: tracks what a watch has delivered and which call it needs next, without I/O.

A watch follows a stream of changes. It remembers the last revision that it has seen, so that a new
stream can resume after that revision. In four cases it reads the current keys instead (a resync):
it was opened with `current`, the history that the stream needs has been trimmed, the node has
been set up again, or its files have been restored. In the last two cases, the revision may belong
to another history.

    position.connected()    takes the node's `Origin`, before the call on each new connection
    position.next_check()   the calls that must precede a stream: pass each result to `checked`
    position.newest()       the call that finds the current revision: pass its result to `begin`
    position.next_call()    the calls that read the keys: pass each result to `read`
    position.stream()       the call that opens the stream: pass each reply to `follow`
"""

from __future__ import annotations

from typing import Any

from raftd.client import calls
from raftd.client.calls import Call, KeysPage
from raftd.client.continuity import Continuity
from raftd.client.errors import CallError
from raftd.client.origin import Origin
from raftd.client.paging import Keys
from raftd.client.refusals import explain
from raftd.client.values import Change, Event, Item, Text
from raftd.errors import CallFailed, Code, Trimmed


class Position:
    """The state of one watch.

    The watch delivers the changes after the revision `after`, or after the current revision if
    `after` is None. With `current`, it starts with a resync.
    """

    def __init__(self, key: Text, *, prefix: bool, after: int | None, current: bool) -> None:
        self._key = key
        self._prefix = prefix
        self._revision = after
        self._keys: Keys | None = None
        self._found: list[Item] = []
        self._origin: Origin | None = None
        self._continuity = Continuity(key, prefix=prefix)
        self.is_node_new = False
        """The latest resync was caused by a node that was restored or set up again."""
        if current:
            self._resync()

    def connected(self, origin: Origin) -> None:
        """Start a resync, or start it again, if the node is not the one that replied before."""
        self._continuity.start()
        is_other_node = self._origin is not None and origin != self._origin
        self._origin = origin
        if is_other_node and self.newest() is None:  # otherwise the watch has not begun
            self.is_node_new = True
            self._resync()

    def next_check(self) -> Call[Any] | None:
        """Return the next call that checks the node's history, or None if none is needed."""
        if self._revision is None or self._keys is not None:
            return None
        return self._continuity.next_call(self._revision)

    def checked(self, result: object) -> None:
        """Take the result of `next_check`, which is a CallFailed if the node refused the call."""
        if isinstance(result, CallFailed):
            self._continuity.refused(result)
        else:
            self._continuity.take(result)
        if self._continuity.went_back:
            self.is_node_new = True
            self._resync()

    def newest(self) -> Call[KeysPage] | None:
        """Return the call that finds the current revision, or None if it is not needed."""
        if self._revision is not None or self._keys is not None:
            return None
        return calls.keys(self._key, limit=1)

    def begin(self, page: KeysPage) -> None:
        self._revision = page.revision
        self._continuity.read_keys()

    def next_call(self) -> Call[KeysPage] | None:
        """Return the call that reads the next page of a resync, or None outside a resync."""
        return None if self._keys is None else self._keys.next_call()

    def read(self, page: KeysPage) -> Change | None:
        """Add a page to the resync. Return the resync after the last page, and None before."""
        assert self._keys is not None
        self._found += self._keys.take(page)
        if self._keys.next_call() is not None:
            return None
        key = calls.text(self._key)
        events = [_as_event(item) for item in self._found if self._prefix or item.key == key]
        self.begin(page)
        self._keys = None
        self._found = []
        return Change(page.revision, tuple(events), resync=True)

    def stream(self) -> Call[Change]:
        """Return the call that streams the changes after the last revision seen."""
        return calls.watch(self._key, prefix=self._prefix, after=self._revision)

    def follow(self, change: Change) -> Change | None:
        """Advance the position. Return the change if it has new events, or else None."""
        assert self._revision is not None
        if change.revision <= self._revision:
            return None
        self._revision = change.revision
        self._continuity.followed(change)
        return change if change.events else None

    def refused(self, error: CallError) -> None:
        """Handle an error that ended a stream or a resync: start a resync if its revision is gone.

        Raises CallFailed for any other error.
        """
        failure = explain(error, self.stream().method)
        if failure.code == Code.FUTURE_REVISION:  # the node was restored between two pages
            self.is_node_new = True
        elif not isinstance(failure, Trimmed):
            raise failure from None
        elif self._keys is None:  # otherwise the same resync starts again
            self.is_node_new = False
        self._resync()

    def _resync(self) -> None:
        self._keys = Keys(self._key, limit=None if self._prefix else 1)
        self._found = []


def _as_event(item: Item) -> Event:
    return Event(item.modified, item.key, item.value, item.created, item.version)

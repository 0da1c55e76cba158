"""`Continuity`: checks that a node still has the history that a watch has followed, without I/O.

A data directory that is restored from a file backup keeps its IDs, but its revisions go back and
are then used again. Before each stream, a watch therefore makes these calls on the same connection:

1. A stale read at its revision shows whether the node has applied that revision.
2. If not, a linearizable read tells a node that lags from a history that went back. A watch that
   was opened with a future revision omits this call, and waits for the revision.
3. The newest change of the watched keys up to that revision must be the one that the watch knows.
   This detects a restored node that has already passed the revision again.

Only the second call needs a quorum, and only on a node that has nothing new to deliver.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import Any, NamedTuple

from raftd.client import calls
from raftd.client.calls import Call, Parameters
from raftd.client.values import Change, Text
from raftd.errors import CallFailed, Code, Trimmed

_ANY_KEY = "raftd/"
"""Only the revision of a read matters, so it reads a key that does not exist."""


class _Step(Enum):
    STALE_READ = auto()
    LINEARIZABLE_READ = auto()
    NEWEST_CHANGE = auto()
    DONE = auto()


class _Mark(NamedTuple):
    """Identifies a change. Both fields are 0 if there is no change."""

    revision: int = 0
    time_ms: int | None = 0


class _Newest(NamedTuple):
    mark: _Mark
    trimmed: int
    """The history is complete only after this revision."""


class Continuity:
    """Call `start` on a new connection. Then, while `next_call` returns a call, pass its result to
    `take`, or its error to `refused`. `went_back` has the verdict."""

    def __init__(self, key: Text, *, prefix: bool) -> None:
        self._key = key
        self._prefix = prefix
        self._step = _Step.DONE
        self._has_existed = False
        """Whether a node has had the watch's revision."""
        self._known: _Mark | None = None
        """The newest change of the keys up to the watch's revision, or None if it is unknown."""
        self.went_back = False

    def read_keys(self) -> None:
        """Note that the watch continues from the revision of a linearizable read."""
        self._has_existed = True
        self._known = None

    def followed(self, change: Change) -> None:
        """Note that the stream has reached the revision of this change."""
        self._has_existed = True
        if change.events:
            self._known = _Mark(change.revision, change.events[0].time_ms)

    def start(self) -> None:
        self._step = _Step.STALE_READ
        self.went_back = False

    def next_call(self, revision: int) -> Call[Any] | None:
        """Return the next call for a watch at `revision`, or None if the check is complete."""
        if self._step is _Step.DONE or revision <= 0:
            return None
        if self._step is _Step.NEWEST_CHANGE:
            history = calls.history(self._key, prefix=self._prefix, before=revision + 1, limit=1)
            return Call(history.method, history.parameters | {"stale": True}, _newest)
        return calls.get(_ANY_KEY, revision, stale=self._step is _Step.STALE_READ)

    def take(self, result: object) -> None:
        if isinstance(result, _Newest):
            self._compare(result)
            self._step = _Step.DONE
        else:
            self._has_existed = True
            self._step = _Step.NEWEST_CHANGE

    def refused(self, failure: CallFailed) -> None:
        """Handle an error other than an outage. The stream reports it again if it matters."""
        is_future = failure.code == Code.FUTURE_REVISION
        if is_future and self._step is _Step.STALE_READ and self._has_existed:
            self._step = _Step.LINEARIZABLE_READ
        elif isinstance(failure, Trimmed) and self._step is not _Step.NEWEST_CHANGE:
            self.take(None)
        else:
            self.went_back = is_future and self._step is _Step.LINEARIZABLE_READ
            self._step = _Step.DONE

    def _compare(self, newest: _Newest) -> None:
        known = self._known
        if known is not None and known != newest.mark:
            self.went_back = max(known.revision, newest.mark.revision) > newest.trimmed
        self._known = newest.mark


def _newest(reply: Parameters) -> _Newest:
    events = reply["events"]
    mark = _Mark(int(events[0]["revision"]), int(events[0]["time_ms"])) if events else _Mark()
    return _Newest(mark, int(reply["trimmed"]))

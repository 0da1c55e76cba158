"""`LockQueue` tells this node's sessions their positions in the queue of one lock.

One task reads the queue for all of them, after each change. If keys of a long queue were only
deleted, it removes them from its last result instead. It wakes only the sessions near the front.
The others learn their new position with their next keep-alive.
"""

from __future__ import annotations

import msgspec
import trio

from raftd.api.base.access import DAEMON
from raftd.api.kv.revisions import WatchUpdate
from raftd.api.kv.watches import RETRY_INTERVAL, Watches
from raftd.api.leases.sessions import Place, ServedSession
from raftd.errors import CallFailed
from raftd.state_machine.kv.locks import key_of
from raftd.state_machine.kv.queries import Queue, Queued

FRONT = 16
"""A session with fewer than this many ahead of it is told its new position immediately."""
LONG_QUEUE = 100
"""A queue with at least this many claims is not read again after deletions. At 1,000 claims, that
read would be a third of the cost of a handover."""
KEY_DELETED = "its key was deleted"


class _Position(msgspec.Struct, frozen=True, gc=False):
    """What the store says about one lease in the queue."""

    token: int
    """The revision that created the lease's key."""
    before: int
    """How many sessions must leave before this one holds the lock."""
    allowed_holders: int
    """The session's own number of holders, unless an older session allows a different number."""


_NOT_QUEUED = _Position(token=0, before=0, allowed_holders=0)


class LockQueue:
    def __init__(self, lock: bytes, watches: Watches) -> None:
        self._lock = lock
        self._watches = watches
        self._scope = trio.CancelScope()
        self.sessions: dict[ServedSession, tuple[int, int]] = {}
        """For each session, its token and the number of holders that it allows."""
        self._applied_index = 0
        self._positions: dict[int, _Position] = {}
        """The position of each lease, as of `_applied_index`."""

    def add(self, session: ServedSession, token: int, holders: int) -> None:
        self.sessions[session] = token, holders
        self._notify(session, token, holders)

    def stop(self) -> None:
        self._scope.cancel()

    async def run(self) -> None:
        """Follow the queue until `stop`. Failed reads are retried and do not affect the holder."""
        with self._scope:
            while True:
                try:
                    await self._poll()
                except CallFailed:
                    await trio.sleep(RETRY_INTERVAL)

    async def _poll(self) -> None:
        """Read the queue, notify the sessions, and wait for a change that needs another read. The
        read may be stale, so the wait starts at the revision that was read. Raises CallFailed."""
        queued: Queued = await self._watches.read(Queue(self._lock))
        self._update(queued)
        keys = self._lock + b"/"
        after = queued.applied_index
        with self._watches.watch(keys, prefix=True, after=after, caller=DAEMON) as watch:
            while True:
                change: WatchUpdate = await watch.next()
                if not change.events:
                    continue
                if len(queued.claims) < LONG_QUEUE or not _only_deletes(change):
                    return
                changes = [change]
                while (later := watch.next_if(_only_deletes)) is not None:
                    changes.append(later)
                queued = self._after_deletions(queued, changes)
                self._update(queued)

    def _after_deletions(self, queued: Queued, changes: list[WatchUpdate]) -> Queued:
        """Return the queue as a read after these changes would find it."""
        deleted = {event.key for change in changes for event in change.events}
        claims = tuple(
            (token, lease, holders)
            for token, lease, holders in queued.claims
            if key_of(self._lock, lease) not in deleted
        )
        return Queued(claims, changes[-1].revision)

    def _update(self, queued: Queued) -> None:
        """Tell the sessions their places in this state of the queue."""
        # If a snapshot has set the node's state back, the positions that are known are newer.
        if queued.applied_index >= self._applied_index:
            self._applied_index = queued.applied_index
            self._positions = _positions(queued)
            for session, (token, holders) in self.sessions.items():
                self._notify(session, token, holders)

    def _notify(self, session: ServedSession, token: int, holders: int) -> None:
        """Tell a session its place, or that it has lost its place."""
        position = self._positions.get(session.id, _NOT_QUEUED)
        allowed = position.allowed_holders
        known = session.place
        if position.token != token:
            # The key is also missing while this node has not applied the entry that created it.
            if self._applied_index >= token:
                session.lose(KEY_DELETED)
        elif allowed != holders and (known is None or known.before):
            noun = "holder" if allowed == 1 else "holders"
            session.lose(
                f"other clients allow {allowed} {noun} of this lock, but this client allows"
                f" {holders}: all must specify the same number"
            )
        elif known is None or min(position.before, known.before) < FRONT:
            session.move(Place(position.before, token))
        else:
            session.place = Place(position.before, token)


def _only_deletes(change: WatchUpdate) -> bool:
    return all(event.value is None for event in change.events)


def _positions(queued: Queued) -> dict[int, _Position]:
    """Return the position of each lease in the queue."""
    positions = {}
    oldest_allows = 0
    first_dissenter_allows = None  # the first number of holders that differs from the oldest's
    for older, (token, lease, holders) in enumerate(queued.claims):
        if older == 0:
            oldest_allows = holders
        allowed = oldest_allows
        if first_dissenter_allows is None:
            if holders != oldest_allows:
                first_dissenter_allows = holders
        elif holders == oldest_allows:
            allowed = first_dissenter_allows
        positions[lease] = _Position(token, max(0, older - holders + 1), allowed)
    return positions

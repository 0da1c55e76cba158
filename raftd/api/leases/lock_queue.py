"""`LockQueue` tells this node's sessions their positions in the queue of one lock.

One task reads the queue for all of them, after each change. It wakes only the sessions near the
front. The others learn their new position with their next keep-alive.
"""

from __future__ import annotations

import trio

from raftd.api.base.access import DAEMON
from raftd.api.kv.watches import RETRY_INTERVAL, Watches
from raftd.api.leases.sessions import Place, Session
from raftd.errors import CallFailed
from raftd.state_machine.kv.queries import Queue, Queued

FRONT = 16
"""A session with fewer than this many ahead of it is told its new position immediately."""


class LockQueue:
    def __init__(self, lock: bytes, watches: Watches) -> None:
        self._lock = lock
        self._watches = watches
        self._scope = trio.CancelScope()
        self.sessions: dict[Session, tuple[int, int]] = {}
        """For each session, its token and the number of holders that it allows."""
        self._applied_index = 0
        self._places: dict[int, tuple[int, int, int]] = {}
        """By lease, as of `_applied_index`: the token, the number of sessions ahead, and the number
        of holders. If an older session allows a different number of holders, it is that number."""

    def add(self, session: Session, token: int, holders: int) -> None:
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
        """Read the queue, notify the sessions, and wait for the next change. The read may be stale,
        so the wait starts at the revision that was read. Raises CallFailed."""
        found: Queued = await self._watches.read(Queue(self._lock))
        if found.applied_index >= self._applied_index:  # or a snapshot has set the state back
            self._applied_index, self._places = found.applied_index, _places(found)
            for session, (token, holders) in self.sessions.items():
                self._notify(session, token, holders)
        keys, after = self._lock + b"/", found.applied_index
        with self._watches.watch(keys, prefix=True, after=after, caller=DAEMON) as watch:
            while not (await watch.next()).events:
                pass

    def _notify(self, session: Session, token: int, holders: int) -> None:
        created, before, allowed = self._places.get(session.id, (0, 0, 0))
        known = session.place
        if created != token:
            if self._applied_index >= token:
                session.lose("its key was deleted")
        elif allowed != holders and (known is None or known.before):
            noun = "holder" if allowed == 1 else "holders"
            session.lose(
                f"other clients allow {allowed} {noun} of this lock, but this client allows"
                f" {holders}: all must specify the same number"
            )
        elif known is None or min(before, known.before) < FRONT:
            session.move(Place(before, token))
        else:
            session.place = Place(before, token)


def _places(found: Queued) -> dict[int, tuple[int, int, int]]:
    places = {}
    numbers: list[int] = []  # the first two different ones
    for older, (token, lease, holders) in enumerate(found.claims):
        if len(numbers) < 2 and holders not in numbers:
            numbers.append(holders)
        allowed = numbers[-1] if numbers[0] == holders else numbers[0]
        places[lease] = token, max(0, older - holders + 1), allowed
    return places

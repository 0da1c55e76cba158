"""Tells this node's sessions their places in the queue of one lock: `LockQueue`.

One task reads the queue for all of them, after each change. It wakes only those near the front. The
others hear of their new place with their next keep-alive.
"""

from __future__ import annotations

import trio

from raftd.api.access import DAEMON
from raftd.api.sessions import Place, Session
from raftd.api.watches import RETRY_INTERVAL, Watches
from raftd.errors import CallFailed
from raftd.state_machine.kv.queries import Queue, Queued

FRONT = 16
"""A session with fewer before it is told its new place at once."""


class LockQueue:
    def __init__(self, lock: bytes, watches: Watches) -> None:
        self._lock = lock
        self._watches = watches
        self._scope = trio.CancelScope()
        self.sessions: dict[Session, tuple[int, int]] = {}
        """The token of each, and how many holders it allows."""
        self._applied_index = 0
        self._places: dict[int, tuple[int, int, int]] = {}
        """By lease, after that entry: token, how many are before it, and holders. If somebody
        before it allows another number of holders, it is that number."""

    def add(self, session: Session, token: int, holders: int) -> None:
        self.sessions[session] = token, holders
        self._tell(session, token, holders)

    def stop(self) -> None:
        self._scope.cancel()

    async def run(self) -> None:
        """While this node cannot look at the queue, the holder loses nothing."""
        with self._scope:
            while True:
                try:
                    await self._look()
                except CallFailed:
                    await trio.sleep(RETRY_INTERVAL)

    async def _look(self) -> None:
        """Returns after the next change. What is read may be a little old, so the next change is
        the first one after that. Raises CallFailed."""
        found: Queued = await self._watches.read(Queue(self._lock))
        if found.applied_index >= self._applied_index:  # or a snapshot has set the state back
            self._applied_index, self._places = found.applied_index, _places(found)
            for session, (token, holders) in self.sessions.items():
                self._tell(session, token, holders)
        keys, after = self._lock + b"/", found.applied_index
        with self._watches.watch(keys, prefix=True, after=after, caller=DAEMON) as watch:
            while not (await watch.next()).events:
                pass

    def _tell(self, session: Session, token: int, holders: int) -> None:
        created, before, allowed = self._places.get(session.id, (0, 0, 0))
        known = session.place
        if created != token:
            if self._applied_index >= token:
                session.lose("its key was deleted")
        elif allowed != holders and (known is None or known.before):
            session.lose(
                f"others let {allowed} have the lock at a time, and this one {holders}:"
                " all must give the same number"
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

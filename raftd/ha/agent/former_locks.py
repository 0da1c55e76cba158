"""`FormerLocks`: releases the locks of units that have left the set, so that other sets get them.

A lock is released only when nothing of its unit is left on this host.
"""

from __future__ import annotations

from raftd.ha.agent.queue import Queue
from raftd.ha.base.wait import Wait
from raftd.ha.local.stopper import Stopper


class FormerLocks:
    def __init__(self, queue: Queue, stopper: Stopper) -> None:
        self._queue = queue
        self._stopper = stopper
        self._held: set[str] = set()
        """The locks that this host still has, although the set no longer needs them."""
        self._read_for: tuple[int, tuple[str, ...]] | None = None
        """The lease and the needed locks for which `_held` was last read from the store."""

    def release_unused(self, lease: int, needed: tuple[str, ...], wait: Wait) -> None:
        """Release the locks that are not `needed` and whose units have stopped. An earlier agent
        process may have acquired them. Raises CallFailed."""
        if self._read_for != (lease, needed):
            self._read(lease, needed)
        if not self._held:
            return
        if unused := self._stopper.unused_locks(self._held, wait):
            self._queue.unclaim(lease, sorted(unused))
            self._held -= unused

    def _read(self, lease: int, needed: tuple[str, ...]) -> None:
        """Find the former locks, and leave the queues of those that this host only waits for."""
        queue = self._queue
        former = queue.locks_of(lease) - {queue.unit, *needed}
        held = {lock for lock in former if queue.has_lock(lease, lock)}
        # The unit of an awaited lock may be running here for another set, so it need not stop.
        if awaited := former - held:
            queue.unclaim(lease, sorted(awaited))
        self._held = held
        self._read_for = (lease, needed)

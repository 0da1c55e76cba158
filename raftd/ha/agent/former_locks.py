"""`FormerLocks`: releases the locks of units that have left the set, for other sets to take."""

from __future__ import annotations

from raftd.ha.agent.queue import Queue
from raftd.ha.base.wait import Wait
from raftd.ha.local.stopper import Stopper


class FormerLocks:
    """Reads the locks from the store, because an earlier process may have taken them."""

    def __init__(self, queue: Queue, stopper: Stopper) -> None:
        self._queue, self._stopper = queue, stopper
        self._read_for: tuple[int, tuple[str, ...]] | None = None
        self._held: set[str] = set()

    def release(self, lease: int, needed: tuple[str, ...], wait: Wait) -> None:
        """Release the unneeded locks whose units have stopped. Raises CallFailed."""
        queue = self._queue
        if self._read_for != (lease, needed):
            former = queue.locks_of(lease) - {queue.unit, *needed}
            self._held = {each for each in former if queue.has_lock(lease, each)}
            if awaited := former - self._held:  # their units may be running here for another set
                queue.unclaim(lease, sorted(awaited))
            self._read_for = (lease, needed)
        if self._held and (unused := self._stopper.unused_locks(self._held, wait)):
            queue.unclaim(lease, sorted(unused))
            self._held -= unused

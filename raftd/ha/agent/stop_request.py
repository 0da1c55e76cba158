"""`StopRequest`: the agent's side of `raftctl units stop` (see raftd.workloads.stops).

A holder that finds a request stops the set and releases the lock, as for a move. The host that gets
the lock next stays in the state WAITING, and confirms the request. It keeps the lock, so that an
agent of the previous release, which ignores the request, does not get it.
"""

from __future__ import annotations

from raftd.client.values import Compare, Item, Put
from raftd.errors import CallFailed
from raftd.ha.agent.queue import Queue, is_queued
from raftd.workloads import keys, stops


class StopRequest:
    def __init__(self, queue: Queue) -> None:
        self._queue = queue
        self._key = f"{keys.STOPS}{queue.unit}"
        self._item: Item | None = None

    @property
    def exists(self) -> bool:
        """Whether the last successful read has found a request."""
        return self._item is not None

    @property
    def description(self) -> str:
        assert self._item is not None
        return f"{stops.decode(self._item.value).by} has run `raftctl units stop`"

    def read(self) -> bool:
        """Return whether there is a request. Raises CallFailed."""
        self._item = self._queue.get(self._key)
        return self.exists

    def forbids_start(self, lease: int) -> bool:
        """Return whether the set must stay stopped, and if so, confirm the request.

        Call this while `lease` has the lock and nothing of the set runs here. The local node has
        then applied every request that was confirmed before. If it does not respond, there may be
        such a request."""
        try:
            if not self.read():
                return False
            self._confirm(lease)
        except CallFailed:
            pass  # The next call tries again.
        return True

    def _confirm(self, lease: int) -> None:
        assert self._item is not None
        stop = stops.decode(self._item.value)
        if stop.confirmed:
            return
        # The write must not bring back a request that `raftctl units start` has just deleted.
        is_unchanged = Compare(self._key, modified=self._item.modified)
        # If this host has lost the lock meanwhile, its successor may be running the set.
        still_has_lock = is_queued(self._queue.unit, lease)
        confirmation = Put(self._key, stops.encode(stop._replace(confirmed=True)))
        self._queue.write(confirmation, only_if=[is_unchanged, still_has_lock])

"""`Budget`: the resources of one listener. A flood on one listener does not affect the others.

At the connection limit, a new connection evicts another. The victim is the oldest connection,
preferably an idle one, of the process with the most connections among those of the user with the
most. A new connection from that same process is refused.
"""

from __future__ import annotations

from collections import Counter
from typing import Generic, Protocol, TypeVar

from raftd.api.base.limits import Limits, Memory
from raftd.api.base.poller import Poller
from raftd.scheduler.scheduler import Scheduler
from raftd.scheduler.turns import Owned, Owner


class Connected(Owned, Protocol):
    @property
    def is_busy(self) -> bool: ...


T = TypeVar("T", bound=Connected)


class Budget(Generic[T]):
    """Connections, memory, and turns of the event loop."""

    def __init__(self, scheduler: Scheduler, limits: Limits) -> None:
        self.limits = limits
        self.memory = Memory(limits.memory_bytes)
        self.poller = Poller(scheduler)
        self.connections: dict[T, None] = {}
        """An ordered set, oldest first."""
        self._of_user: Counter[int | str] = Counter()
        self.of_process: Counter[Owner] = Counter()

    @property
    def is_full(self) -> bool:
        return len(self.connections) >= self.limits.connections

    def add(self, connection: T) -> None:
        self.connections[connection] = None
        self._count(connection.owner, 1)

    def discard(self, connection: T) -> None:
        if connection in self.connections:
            del self.connections[connection]
            self._count(connection.owner, -1)

    def to_replace(self, newcomer: Owner) -> T | None:
        """Return the connection to close for `newcomer`, or None if the newcomer has the most."""
        self._count(newcomer, 1)
        most = max(self.of_process, key=self._share)
        has_fewer = self._share(most) > self._share(newcomer)
        self._count(newcomer, -1)
        if not has_fewer:
            return None
        theirs = (connection for connection in self.connections if connection.owner == most)
        return min(theirs, key=lambda connection: connection.is_busy)

    def _share(self, owner: Owner) -> tuple[int, int]:
        return self._of_user[owner.uid], self.of_process[owner]

    def _count(self, owner: Owner, change: int) -> None:
        self._of_user[owner.uid] += change
        self.of_process[owner] += change
        if not self.of_process[owner]:
            del self.of_process[owner]

"""`LeaseChoice`: chooses the margins of an agent's next lease, given its set and the cluster.

The short default TTL of addresses cannot outlast an election, so it needs a direct lease. Below
feature level 4 there are none, and such a set gets the default of services instead.
"""

from __future__ import annotations

from collections.abc import Collection
from contextlib import suppress

from raftd.errors import CallFailed
from raftd.ha.agent.lock import QueuePlace
from raftd.ha.agent.queue import Queue
from raftd.ha.base.margins import Margins
from raftd.ha.local.host import Host
from raftd.ha.local.settings import Settings

LEVEL_S = 5.0
"""How often a standby with the fallback asks whether direct leases are available."""


class LeaseChoice:
    """Knows the margins that a new lease should have: `wanted`, or `_fallback` if the lease cannot
    be direct."""

    def __init__(self, settings: Settings, queue: Queue, host: Host) -> None:
        self._settings = settings
        self._queue = queue
        self._host = host
        self.wanted = settings.margins
        self._fallback = settings.margins
        self._level_at = 0.0
        """When the node is next asked whether direct leases are available."""

    def update_members(self, units: Collection[str]) -> None:
        self.wanted = self._settings.margins_for(units)
        self._fallback = self.wanted._replace(ttl_s=self._settings.margins.ttl_s)

    def join(self, state: str, *, falls_back: bool) -> tuple[QueuePlace, Margins]:
        """Queue with a new lease, and return its place and its times. Raises CallFailed."""
        if self.wanted != self._fallback and not falls_back:
            if (place := self._queue.join_direct(state, self.wanted)) is not None:
                return place, self.wanted
            self._level_at = self._host.now() + LEVEL_S
        return self._queue.join(state, None, self._fallback), self._fallback

    def accepts(self, margins: Margins) -> bool:
        """Return whether a standby may resume a lease with these times."""
        return margins in {self.wanted, self._fallback}

    def poll_improvement(self, margins: Margins) -> bool:
        """Return whether a standby whose lease has these times should queue again."""
        if margins == self.wanted:
            return False
        if not self.accepts(margins):
            return True
        # The lease has the fallback, which is the best choice until leases can be direct.
        if self._host.now() >= self._level_at:
            self._level_at = self._host.now() + LEVEL_S
            with suppress(CallFailed):
                return self._queue.probe_direct_leases()
        return False

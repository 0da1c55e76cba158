"""`SharedQueries`: two queries whose results the agents of one host share, so that idle agents cost
little.

The agent that finds a result outdated repeats the query, and saves the result in a file for the
others. A result is only a hint. It tells an agent when to ask the node or systemd itself.

The agents poll because watches would require three additional connections for each agent.
"""

from __future__ import annotations

from collections.abc import Callable, Collection

from raftd.errors import CallFailed
from raftd.ha.agent.lock import QueuePlace
from raftd.ha.agent.queue import Queue
from raftd.ha.base.wait import Wait
from raftd.ha.local.files import Files
from raftd.ha.local.host import Host
from raftd.ha.local.systemctl import Systemctl
from raftd.workloads.keys import DRAINED, HOLDS, MOVES, STOPS

REQUESTS_S = 0.5
"""The maximum age of the list of holds, moves, stops and drains."""
UNITS_S = 4.5
"""The maximum age of the list of systemd's units."""
_LIST_UNITS = ("list-units", "--all", "--full", "--plain", "--no-legend")


class SharedQueries:
    def __init__(self, queue: Queue, host: Host, files: Files) -> None:
        self._queue = queue
        self._host = host
        self._files = files
        self._other_requests: list[str] = []
        """The keys of all moves, stops and drains."""
        self.has_hold = False
        """The last result of `poll_requests` listed a hold of this unit."""
        self._revision = -1
        """The store's revision just before `_other_requests` was read."""
        self._states: list[str] = []
        """Each unit's line in systemd's list of units, as of the last `poll_units`."""

    def poll_requests(self, place: QueuePlace, *, force: bool = False) -> bool:
        """Return whether there may be a request for this unit, or a drain of this node."""
        queue = self._queue
        max_age_s = 0 if force else REQUESTS_S
        try:
            node = queue.node or queue.own(place).node
            keys = self._shared(f"{node}.requests", max_age_s, self._requests).splitlines()
        except CallFailed:
            return True
        self.has_hold = f"{HOLDS}{queue.unit}" in keys
        own_keys = (f"{MOVES}{queue.unit}", f"{STOPS}{queue.unit}", f"{DRAINED}{node}")
        return self.has_hold or any(key in keys for key in own_keys)

    def _requests(self) -> str:
        """Return the keys of all requests, one on each line. If the store's revision has not
        changed, that takes only one call."""
        holds = self._queue.page(HOLDS)
        if holds.revision != self._revision:
            prefixes = (MOVES, STOPS, DRAINED)
            self._other_requests = [key for prefix in prefixes for key in self._queue.keys(prefix)]
            self._revision = holds.revision
        hold_keys = [item.key for item in holds.items]
        return "\n".join(hold_keys + self._other_requests)

    def poll_units(self, units: Collection[str], wait: Wait) -> bool:
        """Return whether the state or job of one of the units has changed since the last call."""

        def query() -> str:
            lines = Systemctl(self._host).run(wait, *_LIST_UNITS).splitlines()
            # The first five columns are the name, the three states, and the job if there is one.
            rows = [line.split()[:5] for line in lines]
            return "\n".join(" ".join(row) for row in rows)

        listing = "\n" + self._shared("host.units", UNITS_S, query)
        old_states = self._states
        self._states = []
        for unit in units:
            _, _, after_name = listing.partition(f"\n{unit} ")
            state, _, _ = after_name.partition("\n")
            self._states.append(state)
        return self._states != old_states

    def _shared(self, name: str, max_age_s: float, query: Callable[[], str]) -> str:
        """Return the saved result if it is recent enough. Otherwise, run the query and save it."""
        now = self._host.now()
        saved_ms, _, text = self._files.shared_result(name).partition("\n")
        if saved_ms.isdecimal():
            age_s = now - int(saved_ms) / 1000
            if 0 <= age_s < max_age_s:
                return text
        text = query()
        self._files.save_shared_result(name, f"{int(now * 1000)}\n{text}")
        return text

"""`SharedQueries`: two queries whose results the agents of one host share, so that idle agents cost
little.

The agent that finds a result outdated repeats the query, and saves the result in a file for the
others. A result is only a hint. It tells an agent when to ask the node or systemd itself.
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
from raftd.workloads.keys import DRAINED, HOLDS, MOVES

REQUESTS_S = 0.5
"""The maximum age of the list of holds, moves and drains."""
UNITS_S = 4.5
"""The maximum age of the list of systemd's units."""
_LIST_UNITS = ("list-units", "--all", "--full", "--plain", "--no-legend")


class SharedQueries:
    def __init__(self, queue: Queue, host: Host, files: Files) -> None:
        self._queue = queue
        self._host = host
        self._files = files
        self._moves_and_drains: list[str] = []
        self.has_hold = False
        """The last result of `poll_requests` listed a hold of this unit."""
        self._revision = -1
        """The store's revision just before `_moves_and_drains` was read."""
        self._states: list[str] = []
        """Each unit's line in systemd's list of units, as of the last `poll_units`."""

    def poll_requests(self, place: QueuePlace, *, force: bool = False) -> bool:
        """Return whether there may be a hold or a move for this unit, or a drain of this node."""
        queue, age_s = self._queue, 0 if force else REQUESTS_S
        try:
            node = queue.node or queue.own(place).node
            keys = self._shared(f"{node}.requests", age_s, self._requests).splitlines()
        except CallFailed:
            return True
        self.has_hold = f"{HOLDS}{queue.unit}" in keys
        mine = (f"{MOVES}{queue.unit}", f"{DRAINED}{node}")
        return self.has_hold or any(each in keys for each in mine)

    def _requests(self) -> str:
        """Return the keys of all holds, moves and drains, one on each line. If the store's revision
        has not changed, that takes only one call."""
        holds = self._queue.page(HOLDS)
        if holds.revision != self._revision:
            self._moves_and_drains = [*self._queue.keys(MOVES), *self._queue.keys(DRAINED)]
            self._revision = holds.revision
        return "\n".join([*(each.key for each in holds.items), *self._moves_and_drains])

    def poll_units(self, units: Collection[str], wait: Wait) -> bool:
        """Return whether the state or job of one of the units has changed since the last call."""

        def query() -> str:
            lines = Systemctl(self._host).run(wait, *_LIST_UNITS).splitlines()
            return "\n".join(" ".join(line.split()[:5]) for line in lines)

        listed = f"\n{self._shared('host.units', UNITS_S, query)}"
        before = self._states
        self._states = [listed.partition(f"\n{each} ")[2].partition("\n")[0] for each in units]
        return self._states != before

    def _shared(self, name: str, age_s: float, query: Callable[[], str]) -> str:
        now = self._host.now()
        stamp, _, text = self._files.shared_result(name).partition("\n")
        if not (stamp.isdecimal() and 0 <= now - int(stamp) / 1000 < age_s):
            text = query()
            self._files.save_shared_result(name, f"{int(now * 1000)}\n{text}")
        return text

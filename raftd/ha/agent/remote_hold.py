"""`RemoteHold`: a standby's durable record of another host's hold.

A restore or recovery revokes the hold's lease, but the holder keeps the set running until it joins
the new cluster. A hold that disappears together with the cluster's ID has therefore not ended.
"""

from __future__ import annotations

from functools import partial

from raftd.errors import CallFailed
from raftd.ha.agent.lock import QueuePlace
from raftd.ha.agent.queue import Queue
from raftd.ha.base.background import Task
from raftd.ha.local.files import Files
from raftd.ha.local.host import Host
from raftd.workloads import agents, services
from raftd.workloads.keys import HOLDS, RESUMES

_UNHELD = {agents.WAITING, agents.CLAIMING, agents.STARTING, agents.RUNNING, agents.RESTARTING}
"""The phases in which an agent has either stopped the set or acquired its lock."""


class RemoteHold:
    def __init__(self, queue: Queue, host: Host, files: Files) -> None:
        self._queue, self._host, self._files = queue, host, files
        self._record = files.remote_hold()
        self._saving: Task[None] | None = None
        self._read_for: tuple[str, int] | None = None
        """The holder and this host's lease when the cluster's ID was last read."""
        self._cluster = self._error = self.awaited = ""
        """`awaited` is the node that may still run the set under a hold of an earlier cluster."""
        self.permits_start = not self._record

    def poll(self, place: QueuePlace, *, is_requested: bool) -> None:
        """Update the record. This makes no call unless a hold `is_requested` or recorded."""
        before = self._record
        try:
            if before or is_requested:
                self._update(place)
            self.permits_start = not self.awaited
        except CallFailed:
            self.permits_start = not self._record
        if (error := self._saving and self._saving.error) and str(error) != self._error:
            self._error = str(error)
            self._host.log(f"<4>cannot save the state of maintenance mode, retrying: {error}")
        if error or self._record != before:
            self._saving = self._host.etc.start(partial(self._files.save_remote_hold, self._record))

    def _update(self, place: QueuePlace) -> None:
        holder = self._holder(place, stale=True)
        if self._read_for != (holder, place.lease):
            holder = holder or self._holder(place, stale=False)
            self._cluster, self._read_for = self._queue.cluster_id(), (holder, place.lease)
        node, _, cluster = self._record.partition(" ")
        if node not in {"", holder} and cluster != self._cluster and not self._has_ended(node):
            self.awaited = node
        else:
            self.awaited, self._record = "", holder and f"{holder} {self._cluster}"

    def _holder(self, place: QueuePlace, *, stale: bool) -> str:
        item = self._queue.get(f"{HOLDS}{self._queue.unit}", stale=stale)
        node = services.decode(services.Hold(), item.value if item else "").node
        return "" if node == (self._queue.node or self._queue.own(place).node) else node

    def _has_ended(self, node: str) -> bool:
        queue = self._queue
        leases = [lease for lease, each in queue.reports().items() if each.phase in _UNHELD]
        nodes = {each.node for each in queue.candidates() if each.lease in leases} - {queue.node}
        return node in nodes or queue.get(f"{RESUMES}{queue.unit}") is not None

"""`RemoteHold`: a standby's durable record of another host's hold.

A restore or recovery revokes the hold's lease, but the holder keeps the set running until it joins
the new cluster. A hold that disappears together with the cluster's ID has therefore not ended.
While the record is unreadable, any host may have such a hold, so the set must not start here.
"""

from __future__ import annotations

from functools import partial
from typing import NamedTuple

from raftd.errors import CallFailed
from raftd.ha.agent.lock import QueuePlace
from raftd.ha.agent.queue import Queue
from raftd.ha.base.background import PeriodicTask, Task
from raftd.ha.base.strict_files import Unreadable
from raftd.ha.local.files import Files
from raftd.ha.local.host import Host
from raftd.workloads import agents, services
from raftd.workloads.keys import HOLDS, RESUMES

RETRY_S = 1.0
"""How often an unreadable record is read again."""
_UNHELD = {agents.WAITING, agents.CLAIMING, agents.STARTING, agents.RUNNING, agents.RESTARTING}
"""The phases in which an agent has either stopped the set or acquired its lock."""


class _Record(NamedTuple):
    """A hold of `node` in the cluster with this ID. The file has both, separated by a space."""

    node: str
    cluster_id: str


class RemoteHold:
    def __init__(self, queue: Queue, host: Host, files: Files) -> None:
        self._queue = queue
        self._host = host
        self._files = files
        self._record: _Record | None = None
        self.read_error = ""
        """Why the saved record is unknown, or an empty string once it has been read."""
        self._rereading = PeriodicTask[str | None](host.etc, RETRY_S, None)
        try:
            self._adopt(files.remote_hold())
        except Unreadable as error:
            self.read_error = str(error)
        self._saving: Task[None] | None = None
        """The last attempt to save the record."""
        self._logged_error = ""
        self._cluster_id = ""
        self._read_for: tuple[str, int] | None = None
        """The holder and this host's lease when the cluster's ID was last read."""
        self.awaited = ""
        """The node that may still run the set under a hold of an earlier cluster."""
        self.permits_start = self._record is None and not self.read_error
        """False while a node is awaited, or it is unknown whether the recorded hold has ended."""

    def _adopt(self, text: str) -> None:
        """Continue with the result of `Files.remote_hold`."""
        self.read_error = ""
        if text:
            node, _, cluster_id = text.partition(" ")
            self._record = _Record(node, cluster_id)

    def poll(self, place: QueuePlace, *, is_requested: bool) -> None:
        """Update the record. This makes no call unless a hold `is_requested` or recorded."""
        if self.read_error:
            text = self._rereading.poll(self._host.now(), self._files.remote_hold)
            if text is None:
                return
            self._adopt(text)

        old_record = self._record
        try:
            if old_record is not None or is_requested:
                self._update(place)
            self.permits_start = not self.awaited
        except CallFailed:
            self.permits_start = self._record is None

        error = None if self._saving is None else self._saving.error
        if error is not None and str(error) != self._logged_error:
            self._logged_error = str(error)
            self._host.log(f"<4>cannot save the state of maintenance mode, retrying: {error}")
        if error is not None or self._record != old_record:
            text = "" if self._record is None else " ".join(self._record)
            self._saving = self._host.etc.start(partial(self._files.save_remote_hold, text))

    def _update(self, place: QueuePlace) -> None:
        """Record the current hold, unless the recorded one must be awaited. Raises CallFailed."""
        holder = self._holder(place, stale=True)
        if self._read_for != (holder, place.lease):
            if not holder:  # the local node may be behind, so confirm that there is no hold
                holder = self._holder(place, stale=False)
            _, self._cluster_id = self._queue.identity()
            self._read_for = (holder, place.lease)

        record = self._record
        if record is not None and record.node != holder:
            is_from_earlier_cluster = record.cluster_id != self._cluster_id
            if is_from_earlier_cluster and not self._has_ended(record.node):
                self.awaited = record.node
                return
        self.awaited = ""
        self._record = _Record(holder, self._cluster_id) if holder else None

    def _holder(self, place: QueuePlace, *, stale: bool) -> str:
        """Return the other node that has the set in maintenance mode, or an empty string."""
        queue = self._queue
        item = queue.get(f"{HOLDS}{queue.unit}", stale=stale)
        hold = services.decode(services.Hold(), item.value if item else "")
        own_node = queue.node or queue.own(place).node
        return "" if hold.node == own_node else hold.node

    def _has_ended(self, node: str) -> bool:
        """Return whether the node has joined this cluster without its hold, or an administrator has
        ended the hold with `resume --force`."""
        queue = self._queue
        reports = queue.reports()
        unheld_leases = {lease for lease, report in reports.items() if report.phase in _UNHELD}
        unheld_nodes = {host.node for host in queue.candidates() if host.lease in unheld_leases}
        if node in unheld_nodes and node != queue.node:
            return True
        return queue.get(f"{RESUMES}{queue.unit}") is not None

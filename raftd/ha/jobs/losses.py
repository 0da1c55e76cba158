"""Determines whether a job run without a recorded result is lost or still running.

A run records its host's boot ID and its service or raftctl process. Other hosts cannot inspect
those. They see only whether the run's node responds, which boot ID that node has written to
raftd/boots/NODE, and whether it has marked the run as lost (raftd.api.auth.lost_runs).
"""

from __future__ import annotations

from functools import cached_property

from raftd import job_host
from raftd.boot_id import compact_boot_id
from raftd.client.values import Item
from raftd.ha.cluster import keys, node_calls
from raftd.ha.cluster.connection import NodeConnection
from raftd.reports import ClusterStatus
from raftd.workloads.jobs import Run, Sighting, why_lost
from raftd.workloads.keys import BOOTS


def is_alive(run: Run) -> bool | None:
    """Return whether the run is active on this host, or None if it is not visible from here."""
    if not run.boot or run.boot != compact_boot_id():
        return None
    return job_host.is_alive(run)


class Losses:
    """Detects lost runs. It queries the cluster on demand and caches the result. Raises Failure."""

    def __init__(self, connection: NodeConnection) -> None:
        self._connection = connection

    @cached_property
    def status(self) -> ClusterStatus:
        return self._connection.do(node_calls.status())

    def why(self, run: Run) -> str | None:
        """Return why the run is lost, or None if it has finished or may still be running."""
        return why_lost(run, self._sighting(run)) if run.is_open else run.lost

    def _sighting(self, run: Run) -> Sighting:
        if (alive := is_alive(run)) is not None:
            return Sighting(is_alive=alive)
        member = self.status.member(run.node)
        if member is None:
            return Sighting(is_member=False)
        silent_ms = 0 if member.reachable else member.last_contact_ms or 0
        return Sighting(silent_ms=silent_ms, boot=run.boot and self._later_boot(run))

    def _later_boot(self, run: Run) -> str:
        if run.node == self.status.node and (boot := compact_boot_id()):
            return boot
        item = self._boots.get(BOOTS + run.node)
        if item is None or item.modified < run.revision:
            return ""
        return item.value.decode(errors="replace")

    @cached_property
    def _boots(self) -> dict[str, Item]:
        return {item.key: item for item in keys.items(self._connection, BOOTS)}

"""`ClusterHealth` reports the cluster status with all findings, and whether this node is ready.

Everything is computed on demand; there is no background task. Timeouts are in seconds.
"""

from __future__ import annotations

import msgspec
import trio

from raftd.api.auth import bundle
from raftd.api.base.access import MONITOR, Action, Caller, check
from raftd.api.diagnosis import missing_setup, rules
from raftd.api.diagnosis.reading import WorkloadReader, Workloads
from raftd.api.diagnosis.service_facts import agreed_ms
from raftd.api.kv.endpoints import Endpoints
from raftd.api.kv.store import Store
from raftd.api.leases.locks import Locks
from raftd.errors import CallFailed, NoQuorum
from raftd.findings import Facts, Finding, finding, ordered
from raftd.node.node import Node
from raftd.reports import ClusterStatus
from raftd.workloads.keys import REBOOT


class ClusterHealth:
    def __init__(self, node: Node, store: Store, locks: Locks, endpoints: Endpoints) -> None:
        self._node = node
        self._store = store
        self._locks = locks
        self._endpoints = endpoints

    def add_source(self, facts: Facts) -> None:
        """Include the facts of a server in this node's findings."""
        self._node.examination.add_source(facts)

    async def status(self, *, caller: Caller, timeout: float = 1.0) -> ClusterStatus:
        """Return the cluster status, including the findings about services, disks and jobs.

        This works without a quorum. Remote clients are denied, because it lists units and jobs.

        If the services could not be examined, the findings include a critical one or `not-ready`.
        raftctl relies on that to report UNKNOWN.
        """
        check(caller, Action.INSPECT)
        read: list[Workloads | Finding] = []
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._read, caller, timeout, read)
            status, inventories = await self._node.status_view.with_inventories(timeout=timeout)
        (workloads,) = read
        if not status.writable or any(listed.code == "not-ready" for listed in status.findings):
            return status  # what this node has stored may be long out of date
        if isinstance(workloads, Finding):
            findings = [*status.findings, workloads]
        elif not any(workloads):
            return status
        else:
            findings = [*status.findings, *rules.findings(workloads, status, self.now_ms())]
            findings += missing_setup.findings(workloads, inventories)
            findings = list(rules.mark_muted(findings, workloads, agreed_ms(status, self.now_ms())))
            status = msgspec.structs.replace(status, stopped_units=rules.stopped_units(workloads))
        return msgspec.structs.replace(status, findings=ordered(findings, status.node))

    def now_ms(self) -> int:
        return int(self._node.core.wall_clock() * 1000)

    async def workloads(
        self, *, caller: Caller = MONITOR, timeout: float = 1.0, failovers: bool = True
    ) -> Workloads:
        """Return the workloads according to this node's applied state. Raises CallFailed."""
        with trio.move_on_after(timeout):
            reading = WorkloadReader(self._store, self._locks, caller, timeout)
            workloads = await reading.workloads(failovers=failovers)
            not_exported = await bundle.not_exported(self._store, self._endpoints, timeout)
            return workloads._replace(not_exported=not_exported)
        raise NoQuorum("timed out reading the node's state")

    async def why_not_ready(
        self, *, caller: Caller = MONITOR, timeout: float = 1.0
    ) -> Finding | None:
        """Return a `not-ready` finding, or None if this node can serve a linearizable read."""
        check(caller, Action.STATUS)
        try:
            await self._store.get(REBOOT.encode(), caller=MONITOR, timeout=timeout)
        except CallFailed as error:
            (not_ready,) = ordered([self._not_ready(error, "raftctl doctor")], self._node.name)
            return not_ready
        return None

    async def _read(self, caller: Caller, timeout: float, into: list[Workloads | Finding]) -> None:
        try:
            into.append(await self.workloads(caller=caller, timeout=timeout, failovers=False))
        except CallFailed as error:
            into.append(self._not_ready(error, f"journalctl -e -u raftd@{self._node.name}"))

    def _not_ready(self, error: CallFailed, command: str) -> Finding:
        name = self._node.name
        # The readiness check prints the cause directly after the node's name.
        return finding("not-ready", name, f"cannot serve clients: {error}", command, name)

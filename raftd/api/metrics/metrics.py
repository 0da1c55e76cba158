"""`Metrics.collect` returns all metrics of this node, and the status that they were made from.

Only requests and timings are counted as they happen. The rest is looked up when somebody asks.
"""

from __future__ import annotations

from contextlib import suppress

import trio

from raftd.api.base.access import Action, Caller, check
from raftd.api.diagnosis.health import ClusterHealth
from raftd.api.diagnosis.reading import Workloads
from raftd.api.diagnosis.service_facts import condition_of
from raftd.api.kv.store import decode_answer
from raftd.api.kv.watches import Watches
from raftd.api.metrics.families import Samples
from raftd.api.metrics.requests import PROTOCOLS, no_results
from raftd.api.metrics.usage import Usage
from raftd.errors import CallFailed
from raftd.findings import CRITICAL, WARNING
from raftd.node.node import Node
from raftd.raft.state import Role
from raftd.reports import ClusterStatus, Metric
from raftd.state_machine.kv import commands, queries
from raftd.workloads.condition import Condition
from raftd.workloads.status import QueueStatus

ROLES = (*(role.value for role in Role), "learner", "removed")


class Metrics:
    def __init__(self, node: Node, health: ClusterHealth, watches: Watches) -> None:
        self._node = node
        self._health = health
        self._watches = watches
        self._usage = Usage()
        self.requests = {protocol: no_results() for protocol in PROTOCOLS}

    @property
    def is_live(self) -> bool:
        """Whether the event loop runs and the disk is not stalled."""
        return self._node.makes_progress

    async def collect(
        self, *, caller: Caller, timeout: float = 1.0
    ) -> tuple[list[Metric], ClusterStatus]:
        """Return the metrics and the status. This works without a quorum. Values that are not
        available within `timeout` seconds are omitted."""
        check(caller, Action.INSPECT)
        core = self._node.core
        samples = Samples(cluster_id=core.disk.identity.cluster_id.hex()[:8], node=self._node.name)
        self._add_node(samples)
        read: list[Workloads] = []
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._usage.add_to, samples, core, timeout)
            nursery.start_soon(self._add_store, samples, read, caller, timeout)
            status = await self._health.status(caller=caller, timeout=timeout)
        _add_cluster(samples, status)
        for workloads in read:
            _add_workloads(samples, workloads, status, self._health.now_ms())
        return samples.metrics(), status

    def _add_node(self, samples: Samples) -> None:
        report = self._node.report()
        timings = self._node.core.timings
        samples.add("info", 1, version=report.version)
        samples.add("time_seconds", report.time_ms / 1000)
        samples.add("uptime_seconds", report.uptime_ms / 1000)
        for role in ROLES:
            samples.add("role", role == report.role, role=role)
        samples.add("term", report.term)
        samples.add("drained", report.drained)
        samples.add("feature_level", report.feature_level)
        samples.add("commit_index", report.commit_index)
        samples.add("applied_index", report.applied_index)
        samples.add("snapshot_index", report.snapshot_index)
        samples.add("watchers", self._watches.count)
        samples.add_histogram("commit_duration_seconds", timings.commit)
        samples.add_histogram("fsync_duration_seconds", timings.fsync)
        samples.add_histogram("event_loop_delay_seconds", timings.loop_delay)
        for reason, count in self._node.recorder.elections.items():
            samples.add("elections_total", count, reason=reason)
        for protocol, results in self.requests.items():
            for result, count in results.items():
                samples.add("requests_total", count, protocol=protocol, result=result)

    async def _add_store(
        self, samples: Samples, read: list[Workloads], caller: Caller, timeout: float
    ) -> None:
        """Add readiness, and the store's data only if the node is ready, since it may be stale."""
        is_ready = False
        with trio.move_on_after(timeout), suppress(CallFailed):
            is_ready = await self._health.why_not_ready(caller=caller, timeout=timeout) is None
            if is_ready:
                read.append(await self._health.workloads(caller=caller, timeout=timeout))
                query = commands.encode(queries.Leases())
                reader = caller.reader
                answer = await self._node.read(query, stale=True, timeout=timeout, reader=reader)
                samples.add("leases", len(decode_answer(answer).leases))
        samples.add("ready", is_ready)


def _add_cluster(samples: Samples, status: ClusterStatus) -> None:
    samples.add("writable", status.writable)
    samples.add("voters", status.voters)
    samples.add("failures_tolerated", status.failures_tolerated)
    for member in status.members:
        samples.add("member_up", member.reachable, member=member.name)
        if member.behind is not None:
            samples.add("member_lag_entries", member.behind, member=member.name)
    for severity in (CRITICAL, WARNING):
        matching = [finding for finding in status.findings if finding.severity == severity]
        samples.add("findings", len(matching), severity=severity)
    for finding in status.findings:
        code = finding.code
        samples.add("finding", 1, code=code, severity=finding.severity, subject=finding.subject)
        if finding.muted:
            samples.add("finding_muted", 1, code=code, subject=finding.subject)


def _add_workloads(
    samples: Samples, workloads: Workloads, status: ClusterStatus, own_ms: int
) -> None:
    samples.add("units", len(workloads.units))
    for unit, service in workloads.units.items():
        condition = condition_of(service, status, own_ms)
        is_running = condition in {Condition.RUNS, Condition.AILING}
        # The host that keeps the lock of a stopped service is not the one that will start it.
        is_idle = service.stop is not None and service.stop.confirmed and not is_running
        for holder in () if is_idle else service.candidates[:1]:
            samples.add("unit_holder", 1, unit=unit, member=holder.node)
            is_running |= condition is Condition.HELD and holder.status is QueueStatus.HELD
        waiting = {each.node for each in service.standbys if each.works}
        samples.add("unit_running", is_running, unit=unit)
        samples.add("unit_stopped", service.stop is not None, unit=unit)
        samples.add("unit_standbys", len(waiting), unit=unit)
        samples.add("unit_failover_timestamp_seconds", service.failover_ms / 1000, unit=unit)
    for name, stored in workloads.disks.items():
        disk = stored.seen_by(status.cluster_id, status.responding)
        for host in disk.record.hosts:
            samples.add("replica_current", disk.is_current(host), disk=name, member=host)
        for host, report in disk.reports.items():
            if report.percent >= 0 and not report.view.is_good:
                samples.add("replica_resync_ratio", report.percent / 100, disk=name, member=host)
    samples.add("jobs", len(workloads.jobs))
    for job, run in workloads.jobs.items():  # the label "job" is Prometheus' own
        samples.add("job_last_start_timestamp_seconds", run.started_ms / 1000, name=job)
        samples.add("job_period_seconds", run.every_ms / 1000, name=job)
        samples.add("job_overdue_after_seconds", run.overdue_after_ms / 1000, name=job)
        samples.add("job_failed", run.has_failed, name=job)

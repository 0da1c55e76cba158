"""Findings about a service that runs, or could start, without its replicated disk."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from raftd.api.diagnosis.service_facts import ServiceFacts
from raftd.findings import Finding, finding
from raftd.workloads.condition import SLOW_MS
from raftd.workloads.disk_users import advice
from raftd.workloads.status import Status


def findings(facts: ServiceFacts, disks: Collection[str]) -> Iterator[Finding]:
    """Yield the findings about a service that is recorded or reported to use the `disks`."""
    if not disks:
        return
    unit = facts.unit
    for candidate in facts.service.candidates:
        node = candidate.node
        status = candidate.status
        report = facts.service.report(candidate)
        # An agent of raftd 0.2 never reports, but any other agent may just have joined.
        has_had_time = facts.now_ms > candidate.since_ms + SLOW_MS
        is_silent = status in {Status.WAITS, Status.RUNS} and has_had_time
        lacking = set(disks) - set(report.disks)
        if not report.checks_disks and (report.phase or is_silent):
            cause = (
                f"the agent on {node} is from raftd 0.4.0 or earlier, and does not refuse to"
                " start the service without its disk. Upgrade raftd there, then reload the agent"
            )
            command = f"systemctl reload {facts.quoted_agent}"
            yield finding("replica-setup", unit, cause, command, node, never_muted=True)
        elif report.checks_disks and lacking and (status.is_running or status.is_held):
            cause = f"the service is on {node}, but {advice(unit, min(lacking))}"
            command = f"systemctl cat {facts.quoted_unit}"
            yield finding("replica-setup", unit, cause, command, node, never_muted=True)

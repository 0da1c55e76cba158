"""Findings about a service that runs without its replicated disk."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from raftd.api.diagnosis.service_facts import ServiceFacts
from raftd.findings import Finding, finding
from raftd.workloads.disk_users import advice


def findings(facts: ServiceFacts, disks: Collection[str]) -> Iterator[Finding]:
    """Yield the findings about a service that is recorded or reported to use the `disks`."""
    unit = facts.unit
    for candidate in facts.service.candidates:
        node = candidate.node
        status = candidate.status
        report = facts.service.report(candidate)
        lacking = set(disks) - set(report.disks)
        if report.phase and lacking and (status.is_running or status.is_held):
            cause = f"the service is on {node}, but {advice(unit, min(lacking))}"
            command = f"systemctl cat {facts.quoted_unit}"
            yield finding("replica-setup", unit, cause, command, node, never_muted=True)

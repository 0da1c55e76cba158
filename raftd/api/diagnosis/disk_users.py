"""Findings about a service that runs, or could start, without its replicated disk."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from shlex import quote

from raftd.findings import Finding, finding
from raftd.workloads.condition import SLOW_MS, Service
from raftd.workloads.disk_users import advice
from raftd.workloads.services import agent_of
from raftd.workloads.status import Status


def findings(unit: str, service: Service, disks: Collection[str], now_ms: int) -> Iterator[Finding]:
    """`disks` are those that the service is recorded or reported to use."""
    for each in service.candidates if disks else ():
        report = service.report(each)
        # An agent of raftd 0.2 never reports, but any other agent may just have joined.
        is_silent = each.status in {Status.WAITS, Status.RUNS} and now_ms > each.since_ms + SLOW_MS
        lacking = set(disks) - set(report.disks)
        if not report.checks_disks and (report.phase or is_silent):
            cause = (
                f"the agent on {each.node} is from raftd 0.4.0 or earlier, and does not refuse to"
                " start the service without its disk. Upgrade raftd there, then reload the agent"
            )
            command = f"systemctl reload {quote(agent_of(unit))}"
            yield finding("replica-setup", unit, cause, command, each.node)
        elif report.checks_disks and lacking and (each.status.is_running or each.status.is_held):
            cause = f"the service is on {each.node}, but {advice(unit, min(lacking))}"
            yield finding("replica-setup", unit, cause, f"systemctl cat {quote(unit)}", each.node)

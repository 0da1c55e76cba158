"""Findings: problems that raftd has diagnosed, each with its cause and the next command to run.

`CODES` lists every kind of finding. The meaning of a released code never changes.
raftd.node.diagnosis reports the findings about members, and raftd.api.diagnosis reports those about
services, disks, jobs and reboots. docs/reference/findings.md explains each code.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

import msgspec

WARNING, CRITICAL = "warning", "critical"
CLUSTER = "cluster"
"""The subject of a finding that is not about one member, unit or job."""


class Kind(NamedTuple):
    severity: str = WARNING
    blocks_reboot: bool = False


CODES = {
    "no-quorum": Kind(CRITICAL, blocks_reboot=True),
    "no-leader": Kind(CRITICAL, blocks_reboot=True),
    "no-progress": Kind(CRITICAL, blocks_reboot=True),
    "not-a-member": Kind(CRITICAL, blocks_reboot=True),
    "data-deleted": Kind(CRITICAL, blocks_reboot=True),
    "replica-stalled": Kind(CRITICAL, blocks_reboot=True),
    "replica-corrupt": Kind(CRITICAL),
    "service-down": Kind(CRITICAL),
    "state-diverged": Kind(),
    "disk-full": Kind(),
    "disk-stalled": Kind(),
    "member-refused": Kind(),
    "member-down": Kind(),
    "member-problem": Kind(),
    "link-down": Kind(),
    "link-blocked": Kind(blocks_reboot=True),
    "next-start-fails": Kind(blocks_reboot=True),
    "leader-degraded": Kind(),
    "not-ready": Kind(blocks_reboot=True),
    "no-tolerance": Kind(blocks_reboot=True),
    "member-not-joined": Kind(),
    "follower-behind": Kind(),
    "disk-slow": Kind(),
    "disk-low": Kind(),
    "elections-frequent": Kind(),
    "clock-wrong": Kind(),
    "certificate": Kind(),
    "member-warning": Kind(),
    "versions-mixed": Kind(),
    "limits-mixed": Kind(),
    "replica-diverged": Kind(),
    "replica-unreadable": Kind(),
    "replica-nfs": Kind(),
    "replica-setup": Kind(),
    "replica-stale": Kind(blocks_reboot=True),
    "service-slow": Kind(),
    "service-ailing": Kind(),
    "service-flapping": Kind(),
    "address-conflict": Kind(),
    "address-unreachable": Kind(),
    "service-unfenced": Kind(),
    "service-unprotected": Kind(),
    "service-held": Kind(blocks_reboot=True),
    "agent-failed": Kind(),
    "service-no-standby": Kind(blocks_reboot=True),
    "service-local-data": Kind(),
    "standby-broken": Kind(),
    "standby-differs": Kind(),
    "service-setup": Kind(),
    "unit-not-enabled": Kind(blocks_reboot=True),
    "settings-unused": Kind(),
    "notify-failed": Kind(),
    "side-job-failed": Kind(),
    "job-failed": Kind(),
    "job-lost": Kind(),
    "job-overdue": Kind(),
    "reboot-stuck": Kind(blocks_reboot=True),
    "backup-failed": Kind(),
    "backup-stale": Kind(),
    "backup-old": Kind(),
    "restart-pending": Kind(),
}
"""In display order: the most severe findings first, and causes before their effects."""


class Finding(msgspec.Struct, frozen=True):
    code: str
    severity: str
    subject: str
    """The member, unit, disk, job or setting that is affected, or CLUSTER."""
    cause: str
    """A statement for people, shown after the subject. Programs must rely on `code` instead."""
    command: str
    host: str | None = None
    """The member on whose host to run the command, or None for any host."""
    blocks_reboot: bool = False
    """Whether the host of the node that was asked must not reboot."""


def finding(
    code: str, subject: str, cause: str, command: str, on: str | None = None, *, blocks: bool = True
) -> Finding:
    """Create a finding with the severity of its code. `on` is the host for the command.

    Pass `blocks=False` if the queried node's host may reboot although the code blocks reboots."""
    kind = CODES[code]
    return Finding(code, kind.severity, subject, cause, command, on, blocks and kind.blocks_reboot)


def ordered(findings: Iterable[Finding]) -> tuple[Finding, ...]:
    """Return the critical findings first, and otherwise in the order of CODES. Only the first one
    for each code and subject is kept."""
    ranks = {code: rank for rank, code in enumerate(CODES)}
    first: dict[tuple[int, str], Finding] = {}
    for each in findings:
        first.setdefault((ranks.get(each.code, len(ranks)), each.subject), each)
    found = [first[key] for key in sorted(first)]
    return tuple(sorted(found, key=lambda each: each.severity != CRITICAL))

"""`Finding`: one thing that is wrong, and the next command to type. `CODES` lists all kinds.

A released code keeps its meaning. raftd.node.diagnosis finds those about the members,
raftd.api.diagnosis those about services, jobs and reboots. docs/monitoring.md explains each.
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
    "service-down": Kind(CRITICAL),
    "state-diverged": Kind(),
    "disk-full": Kind(),
    "disk-stalled": Kind(),
    "member-refused": Kind(),
    "member-down": Kind(),
    "member-problem": Kind(),
    "link-down": Kind(),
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
    "replica-setup": Kind(),
    "replica-stale": Kind(blocks_reboot=True),
    "service-slow": Kind(),
    "service-ailing": Kind(),
    "address-conflict": Kind(),
    "service-unfenced": Kind(),
    "service-unprotected": Kind(),
    "service-held": Kind(blocks_reboot=True),
    "agent-failed": Kind(),
    "service-no-standby": Kind(blocks_reboot=True),
    "standby-broken": Kind(),
    "standby-differs": Kind(),
    "service-setup": Kind(),
    "job-failed": Kind(),
    "job-lost": Kind(),
    "job-overdue": Kind(),
    "reboot-stuck": Kind(blocks_reboot=True),
    "backup-failed": Kind(),
    "backup-stale": Kind(),
    "backup-old": Kind(),
    "restart-pending": Kind(),
}
"""The worst come first, and causes before their effects."""


class Finding(msgspec.Struct, frozen=True):
    code: str
    severity: str
    subject: str
    cause: str
    command: str
    host: str | None = None
    """The member on whose host to type the command; None for any."""
    blocks_reboot: bool = False
    """Whether the host of the node that was asked must not reboot."""


def finding(
    code: str, subject: str, cause: str, command: str, on: str | None = None, *, blocks: bool = True
) -> Finding:
    """`blocks` is False if the asked node's host may reboot whatever the code says."""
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

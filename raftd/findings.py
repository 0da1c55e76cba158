"""Findings: problems that raftd has diagnosed, each with its cause and the next command to run.

raftd.node.diagnosis reports the findings about members, and raftd.api.diagnosis reports those about
services, disks, jobs and reboots. docs/reference/findings.md explains each code.
"""

from __future__ import annotations

from collections.abc import Iterable

import msgspec

from raftd.workloads.finding_codes import CODES, CRITICAL, WARNING

__all__ = ["CLUSTER", "CODES", "CRITICAL", "WARNING", "Finding", "finding", "ordered"]

CLUSTER = "cluster"
"""The subject of a finding that is not about one member, unit or job."""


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
    muted: bool = False
    """Whether an administrator has accepted this warning. No safety decision may depend on it."""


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
    for candidate in findings:
        rank = ranks.get(candidate.code, len(ranks))  # a newer member may report an unknown code
        first.setdefault((rank, candidate.subject), candidate)
    by_rank = [first[key] for key in sorted(first)]
    return tuple(sorted(by_rank, key=lambda kept: kept.severity != CRITICAL))

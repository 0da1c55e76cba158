"""Interprets the findings of a status, and creates those that only a client can observe."""

from __future__ import annotations

from raftd.findings import Finding
from raftd.ha.base.failure import refuse
from raftd.reports import ClusterStatus
from raftd.workloads.finding_codes import CRITICAL, Blocks, Effect, kind_of


def with_effect(status: ClusterStatus, effect: Effect) -> list[Finding]:
    """Return the findings of a status whose code has the effect, including the muted ones."""
    return [finding for finding in status.findings if effect in kind_of(finding.code).effects]


def refuse_if_blocked(status: ClusterStatus, effect: Effect) -> None:
    """Raise Failure if a finding with the effect blocks this host, even if the finding is muted."""
    for finding in with_effect(status, effect):
        if finding.blocks_reboot:
            advice = f"On {finding.host}, run: {finding.command}"
            refuse(f"refused: {message(finding)}. {advice}")


def make(code: str, subject: str, cause: str, command: str, host: str | None = None) -> Finding:
    """Create a finding that no node has reported."""
    kind = kind_of(code)
    return Finding(
        code,
        kind.severity,
        subject,
        cause,
        command,
        host,
        blocks_reboot=kind.blocks is Blocks.ALL_HOSTS,
        never_muted=not kind.can_be_muted,
    )


def is_critical(finding: Finding) -> bool:
    return finding.severity == CRITICAL


def is_about_writing(finding: Finding) -> bool:
    """Return whether the finding explains why the cluster cannot write."""
    return Effect.EXPLAINS_FAILED_WRITES in kind_of(finding.code).effects


def message(finding: Finding) -> str:
    cause = finding.cause
    return cause if is_about_writing(finding) else f"{finding.subject}: {cause}"

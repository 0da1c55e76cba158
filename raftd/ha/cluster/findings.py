"""Extracts the daemon's findings from a status."""

from __future__ import annotations

from typing import TYPE_CHECKING

from raftd.ha.base.failure import refuse
from raftd.workloads.finding_codes import CRITICAL, Blocks, Effect, kind_of

if TYPE_CHECKING:
    from raftd.ha.cluster.responses import Finding, Status


def of(status: Status) -> list[Finding]:
    """Return the findings of a status, most severe first.

    raftd 0.1 reports no findings, so they are derived from the other fields of its status."""
    if "findings" in status:
        return status["findings"]
    problems = []
    warnings = []
    if not status["writable"]:
        cause = f"cannot write: {status.get('reason') or 'the node reports no reason'}"
        problems.append(make("no-quorum", "cluster", cause, "raftctl status"))
    for member in status["members"]:
        name = member["name"]
        problem = member.get("problem")
        journal = f"journalctl -e -u raftd@{name}"
        if problem or not member["reachable"]:
            code = "member-problem" if member["reachable"] else "member-down"
            problems.append(make(code, name, problem or "does not respond", journal, name))
        warnings += [
            make("member-warning", name, text, journal, name) for text in member["warnings"]
        ]
    return problems + warnings


def with_effect(status: Status, effect: Effect) -> list[Finding]:
    """Return the findings of a status whose code has the effect, including the muted ones."""
    return [finding for finding in of(status) if effect in kind_of(finding["code"]).effects]


def refuse_if_blocked(status: Status, effect: Effect) -> None:
    """Raise Failure if a finding with the effect blocks this host, even if the finding is muted."""
    for finding in with_effect(status, effect):
        if finding["blocks_reboot"]:
            advice = f"On {finding['host']}, run: {finding['command']}"
            refuse(f"refused: {message(finding)}. {advice}")


def make(code: str, subject: str, cause: str, command: str, host: str | None = None) -> Finding:
    """Create a finding that no node has reported."""
    kind = kind_of(code)
    return {
        "code": code,
        "severity": kind.severity,
        "subject": subject,
        "cause": cause,
        "command": command,
        "host": host,
        "blocks_reboot": kind.blocks is Blocks.ALL_HOSTS,
        "muted": False,
        "never_muted": not kind.can_be_muted,
    }


def is_critical(finding: Finding) -> bool:
    return finding["severity"] == CRITICAL


def is_muted(finding: Finding) -> bool:
    return bool(finding.get("muted"))


def is_about_writing(finding: Finding) -> bool:
    """Return whether the finding explains why the cluster cannot write."""
    return Effect.EXPLAINS_FAILED_WRITES in kind_of(finding["code"]).effects


def message(finding: Finding) -> str:
    cause = finding["cause"]
    return cause if is_about_writing(finding) else f"{finding['subject']}: {cause}"

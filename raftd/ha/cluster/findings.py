"""Extracts the daemon's findings from a status."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from raftd.ha.cluster.responses import Finding, Status

WARNING, CRITICAL = "warning", "critical"


def of(status: Status) -> list[Finding]:
    """Return the findings of a status, most severe first.

    raftd 0.1 reports no findings, so they are derived from the other fields of its status."""
    if "findings" in status:
        return status["findings"]
    found, warnings = [], []
    if not status["writable"]:
        cause = f"cannot write: {status.get('reason') or 'the node reports no reason'}"
        found.append(make("no-quorum", CRITICAL, "cluster", cause, "raftctl status"))
        found[0]["blocks_reboot"] = True
    for member in status["members"]:
        name, problem = member["name"], member.get("problem")
        journal = f"journalctl -e -u raftd@{name}"
        if problem or not member["reachable"]:
            code = "member-problem" if member["reachable"] else "member-down"
            found.append(make(code, WARNING, name, problem or "does not respond", journal, name))
        warnings += [
            make("member-warning", WARNING, name, w, journal, name) for w in member["warnings"]
        ]
    return found + warnings


def make(
    code: str, severity: str, subject: str, cause: str, command: str, host: str | None = None
) -> Finding:
    return {
        "code": code,
        "severity": severity,
        "subject": subject,
        "cause": cause,
        "command": command,
        "host": host,
        "blocks_reboot": False,
        "muted": False,
    }


def is_muted(finding: Finding) -> bool:
    return bool(finding.get("muted"))


def is_about_writing(finding: Finding) -> bool:
    """Return whether the finding explains why the cluster cannot write."""
    return finding["code"] in {"no-quorum", "no-leader", "no-progress", "not-a-member"}


def message(finding: Finding) -> str:
    cause = finding["cause"]
    return cause if is_about_writing(finding) else f"{finding['subject']}: {cause}"

"""Formats findings for display."""

from __future__ import annotations

from collections.abc import Sequence

from raftctl.output import table
from raftctl.output.table import Paint
from raftd.findings import Finding
from raftd.ha.base.text import clean
from raftd.ha.cluster.findings import is_critical


def look(finding: Finding) -> str:
    return "bad" if is_critical(finding) else "faint" if finding.muted else "strong"


def mark(finding: Finding) -> str:
    return "(muted) " if finding.muted else ""


def lines(findings: Sequence[Finding], width: int, paint: Paint) -> list[str]:
    """Format each finding as a paragraph. Commands are not wrapped, so that they can be copied."""
    shown = []
    for each in sorted(findings, key=lambda finding: finding.muted):
        head = clean(f"{mark(each)}{each.severity.upper()} {each.code} {each.subject}")
        blocks = " (blocks a reboot of this host)" if each.blocks_reboot else ""
        where = f", on {each.host}" if each.host else ""
        shown += ["", paint(head, look(each)) + blocks]
        shown += [f"  {line}" for line in table.wrap(clean(each.cause), max(20, width - 2))]
        shown.append(clean(f"  Next{where}: {each.command}"))
    return shown[1:]

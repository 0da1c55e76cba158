"""`findings_in` reads the findings of members, including those that run 0.6.0 or earlier.

These releases do not mark the causes that must not be muted, so only their wording identifies them.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

from msgspec.structs import replace

from raftd.findings import Finding
from raftd.node.admin.reports import NodeReport
from raftd.node.diagnosis.differences import version_of

_FIRST_WITH_MARKS = [0, 7]
_DANGERS = {
    "member-warning": r"belongs to another cluster",
    "certificate": r': (certificate|the CA "[^"]*") (has expired|is not yet valid)',
}


def findings_in(report: NodeReport) -> Sequence[Finding]:
    """Return the findings that a member has sent, as this release would have marked them."""
    if not report.vitals:
        return ()
    if version_of(report) >= _FIRST_WITH_MARKS:
        return report.vitals.findings
    return [_marked(finding) for finding in report.vitals.findings]


def _marked(finding: Finding) -> Finding:
    pattern = _DANGERS.get(finding.code)
    if pattern and re.search(pattern, finding.cause):
        return replace(finding, never_muted=True)
    return finding

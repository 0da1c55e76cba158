"""`FalseAlarms` checks that each finding about the setup has a matching fault. No IO."""

from __future__ import annotations

import math
from collections.abc import Iterable

from tests.hosts.chaos.properties import RECOVERY_S, Situation, Violation
from tests.hosts.chaos.shapes import SHAPES
from tests.hosts.package.findings import SETUP_CODES, Finding


def is_intended(finding: Finding, *, is_upgraded: bool) -> bool:
    """Return whether a host's finding describes the test's setup."""
    if finding["code"] == "service-local-data" and finding["subject"] == SHAPES["mariadb"].unit:
        return not is_upgraded  # raftd 0.7 does not know that the risk has been accepted.
    intended = {
        ("service-local-data", SHAPES["pinned"].unit),
        ("service-manual-failover", SHAPES["shared"].unit),
    }
    return (finding["code"], finding["subject"]) in intended


class FalseAlarms:
    def __init__(self) -> None:
        self._justified = dict.fromkeys(SETUP_CODES, -math.inf)
        """For each code, when a fault that can cause it was last present."""

    def record_faults(self, situation: Situation, now: float) -> None:
        if situation.cut or situation.impaired:
            self._justified["link-blocked"] = self._justified["address-unreachable"] = now
        if situation.troubled or situation.impaired:  # A file system may hang or be full.
            self._justified["next-start-fails"] = now

    def check(self, node: str, findings: Iterable[Finding], now: float) -> None:
        """`findings` must not include the intended ones."""
        for finding in findings:
            if now > self._justified.get(finding["code"], now) + RECOVERY_S:
                raise Violation(f"{node} reports a false alarm: {finding}")

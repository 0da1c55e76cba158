"""`FalseAlarms` checks that each finding about the setup has a matching fault. No IO."""

from __future__ import annotations

import math
from collections.abc import Iterable

from tests.hosts.chaos.properties import RECOVERY_S, Situation, Violation
from tests.hosts.chaos.shapes import SHAPES
from tests.hosts.package.findings import SETUP_CODES, Finding


def is_intended(finding: Finding) -> bool:
    """Return whether the finding describes the test's setup: each host has its own database."""
    return (finding["code"], finding["subject"]) == ("service-local-data", SHAPES["mariadb"].unit)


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
        for each in findings:
            if now > self._justified.get(each["code"], now) + RECOVERY_S and not is_intended(each):
                raise Violation(f"{node} reports a false alarm: {each}")

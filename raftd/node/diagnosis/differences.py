"""Findings about clocks, versions and settings that should be equal on all members."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping

from raftd.findings import CLUSTER, Finding, finding
from raftd.node.admin.reports import NodeReport, Vitals
from raftd.node.diagnosis.cluster_facts import ClusterFacts
from raftd.workloads.clocks import majority_bounds

MAX_CLOCK_ERROR_MS = 500
"""A larger clock offset from the other members causes a warning. Nothing else depends on it."""


def findings(facts: ClusterFacts) -> Iterator[Finding]:
    for subject, cause in wrong_clocks(facts.reports).items():
        host = subject if subject in facts.reports else None
        yield finding("clock-wrong", subject, cause, "timedatectl", host)
    yield from _mixed_versions(facts.reports)
    vitals = facts.vitals
    for setting in vitals[facts.status.node].limits:
        yield from _mixed_setting(setting, vitals)


def wrong_clocks(reports: Mapping[str, NodeReport]) -> dict[str, str]:
    """Return a warning for each member whose clock differs from the majority's. If no majority
    agrees, the wrong clock cannot be identified, and there is a single warning for CLUSTER."""
    bounds = majority_bounds((report.time_ms for report in reports.values()), len(reports))
    assert bounds is not None, "a node always has its own report"
    warnings = {}
    for name, report in reports.items():
        error_ms = report.time_ms - bounds.earliest
        if abs(error_ms) > MAX_CLOCK_ERROR_MS:
            direction = "ahead of" if error_ms > 0 else "behind"
            warnings[name] = (
                f"the clock is {abs(error_ms) / 1000:.1f} s {direction} the other members; check it"
                " with timedatectl"
            )
    if 2 * len(warnings) < len(reports):
        return warnings
    return {
        CLUSTER: f"the clocks of {', '.join(sorted(reports))} differ by up to"
        f" {clock_spread_ms(reports) / 1000:.1f} s; check each host with timedatectl"
    }


def clock_spread_ms(reports: Mapping[str, NodeReport]) -> int:
    clocks = [report.time_ms for report in reports.values()]
    return max(clocks) - min(clocks)


def _version_of(report: NodeReport) -> list[int]:
    """Return the numbers of a member's version, for comparisons."""
    return [int(part) for part in report.version.split(".") if part.isdecimal()]


def _mixed_versions(reports: Mapping[str, NodeReport]) -> Iterator[Finding]:
    mismatch = _describe_mismatch({name: report.version for name, report in reports.items()})
    if mismatch:
        oldest = min(reports.values(), key=_version_of)
        cause = f"the raftd version is {mismatch}; upgrade the older nodes one at a time"
        yield finding("versions-mixed", CLUSTER, cause, "apt policy raftd", oldest.name)


def _mixed_setting(setting: str, vitals: Mapping[str, Vitals]) -> Iterator[Finding]:
    values = {name: own.limits[setting] for name, own in vitals.items() if setting in own.limits}
    mismatch = _describe_mismatch(values)
    if mismatch:
        counts = Counter(values.values())
        outlier = min(sorted(values), key=lambda name: counts[values[name]])
        cause = (
            f"the setting is {mismatch}; set the same value on all nodes, and restart the"
            " changed nodes one at a time with `raftctl restart`"
        )
        yield finding("limits-mixed", setting, cause, f"editor /etc/raftd/{outlier}.toml", outlier)


def _describe_mismatch(values: Mapping[str, str]) -> str | None:
    """Describe differing values, as in "1 on a, b and 2 on c". Return None if all are equal."""
    groups: dict[str, list[str]] = {}
    for name in sorted(values):
        groups.setdefault(values[name], []).append(name)
    parts = [f"{value} on {', '.join(names)}" for value, names in groups.items()]
    return " and ".join(parts) if len(parts) > 1 else None

"""Finds the outages after which a set of addresses has resumed on the same lease.

Such a suspension changes no key while it lasts. Only the holder's next report shows it.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from operator import attrgetter

from raftctl.diagnosis.explain.history import KeyChange
from raftctl.diagnosis.explain.outage import SUSPENDED, Outage
from raftd.workloads import agents


def with_suspensions(
    outages: Sequence[Outage], reports: Mapping[KeyChange, agents.Report]
) -> list[Outage]:
    """Add the reported suspensions to the outages. Both arguments and the result are oldest first.
    A suspension that overlaps a recorded outage is omitted, so that no time counts twice."""
    separate = [
        suspension
        for suspension in _reported_suspensions(reports)
        if not any(_overlap(outage, suspension) for outage in outages)
    ]
    return sorted([*outages, *separate], key=attrgetter("latest_ms"))


def _reported_suspensions(reports: Mapping[KeyChange, agents.Report]) -> list[Outage]:
    """Return each suspension once, with the times of its first report."""
    suspensions: dict[tuple[str, agents.Gap], Outage] = {}
    for event, report in reports.items():
        offset_ms = event.time_ms - report.clock_ms
        for gap in report.gaps:
            # A write that has timed out may have taken effect, and is repeated nevertheless.
            suspensions.setdefault((event.key, gap), _outage(gap, event.node, offset_ms))
    return list(suspensions.values())


def _outage(gap: agents.Gap, node: str, offset_ms: int) -> Outage:
    return Outage(
        previous=node,
        start_ms=gap.withdrawn_ms + offset_ms,
        latest_ms=gap.withdrawn_ms + offset_ms,
        earliest_ms=gap.last_up_ms + offset_ms,
        end_ms=gap.restored_ms + offset_ms,
        node=node,
        code=SUSPENDED,
    )


def _overlap(outage: Outage, suspension: Outage) -> bool:
    assert suspension.end_ms is not None
    has_ended_before = outage.end_ms is not None and outage.end_ms <= suspension.start_ms
    return outage.latest_ms < suspension.end_ms and not has_ended_before

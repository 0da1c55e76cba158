"""Finds the periods in which an administrator had stopped a set (raftd.workloads.stops)."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from raftctl.diagnosis.explain.history import KeyChange
from raftctl.diagnosis.explain.outage import Outage
from raftd.workloads import stops


class StopPeriod(NamedTuple):
    by: str
    begin: KeyChange
    end: KeyChange | None = None
    """The deletion of the request, by a start or by the removal of the set."""


def periods(changes: Iterable[KeyChange]) -> list[StopPeriod]:
    """Return the periods, oldest first. `changes` are those of one unit's request, newest first."""
    known: list[StopPeriod] = []
    for change in reversed(list(changes)):
        is_stopped = bool(known) and known[-1].end is None
        if change.is_deletion and is_stopped:
            known[-1] = known[-1]._replace(end=change)
        elif not change.is_deletion and not is_stopped:  # A later write is the confirmation.
            known.append(StopPeriod(stops.decode(change.text).by, change))
    return known


def with_stop(outage: Outage, known: Sequence[StopPeriod]) -> Outage:
    """Return the outage with the administrator whose stop has caused or prolonged it, if any."""
    for period in reversed(known):
        is_later = outage.end_ms is not None and period.begin.time_ms > outage.end_ms
        is_earlier = period.end is not None and period.end.time_ms < outage.start_ms
        if not (is_later or is_earlier):
            return outage._replace(stopped_by=period.by)
    return outage

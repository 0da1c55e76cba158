"""The rule that decides whether a start of a job is due, and when its period begins.

A start by a calendar timer counts at its scheduled time, however late the timer has fired. Any
other start counts when it happens. A start is due up to a tenth of the period before the last
period ends. Its own period then begins at that end, so early runs do not add up.
"""

from __future__ import annotations

from contextlib import suppress

from raftd.ha.base.programs import ProgramFailed
from raftd.ha.jobs.timers import Firing
from raftd.workloads.jobs import Run


def begin(run: Run, last: Run | None, at_ms: int, firing: Firing | None) -> Run | None:
    """Return `run` with the period that it begins, or None if a start at `at_ms` is not due."""
    every_ms = run.every_ms
    if firing is None:
        began_ms = at_ms if last is None else _after(last.period_began_ms + every_ms, at_ms, run)
        return None if began_ms is None else run._replace(period_began_ms=began_ms)

    began_ms = firing.scheduled_ms if last is None else _scheduled(run, last, at_ms, firing)
    if began_ms is None:
        return None
    run = run._replace(period_began_ms=began_ms, is_extra=firing.is_catch_up)
    with suppress(ProgramFailed):  # The job is then overdue after two periods.
        next_ms = firing.schedule.first_after(began_ms + every_ms - _tenth_ms(run) - 1)
        if next_ms is not None:
            run = run._replace(next_ms=next_ms, interval_ms=next_ms - firing.scheduled_ms)
            return run._replace(grace_ms=firing.delay_ms + every_ms // 2)
    return run


def served_until(run: Run, ended_ms: int) -> Run:
    """Return `run` with the next scheduled time after its end.

    One host would not have started the job during this run either, so no run has been missed."""
    if run.next_ms is None or run.next_ms > ended_ms:
        return run
    interval_ms = max(run.interval_ms, run.every_ms)
    served = (ended_ms - run.next_ms) // interval_ms + 1
    return run._replace(next_ms=run.next_ms + served * interval_ms)


def was_running_at(last: Run, firing: Firing | None) -> bool:
    """Return whether the last run, of an earlier period, lasted beyond the scheduled time."""
    if firing is None or last.ended_ms is None:
        return False
    return max(last.started_ms, last.period_began_ms) < firing.scheduled_ms <= last.ended_ms


def _scheduled(run: Run, last: Run, at_ms: int, firing: Firing) -> int | None:
    """Return when the period of a calendar timer's run begins, or None if the run is not due."""
    scheduled_ms = firing.scheduled_ms
    if scheduled_ms <= last.period_began_ms:
        return None
    if firing.is_catch_up and scheduled_ms <= last.started_ms:
        return None  # Another run has already made up for the missed one.
    end_ms = last.period_began_ms + run.every_ms
    advance_ms = firing.schedule.clock_advance_ms(last.period_began_ms, scheduled_ms)
    if advance_ms < run.every_ms:
        end_ms -= advance_ms  # The missing hour is part of the period, as it is on the calendar.
    if last.next_ms is not None:
        return _after(end_ms, scheduled_ms, run)

    # The last period began with a start, which may have been delayed, so the starts are compared.
    delayed_ms = min(max(at_ms, scheduled_ms), scheduled_ms + firing.delay_ms)
    return None if _after(end_ms, delayed_ms, run) is None else scheduled_ms


def _after(end_ms: int, at_ms: int, run: Run) -> int | None:
    """Return when the period of a start begins if the last one ends at `end_ms`, or None."""
    if at_ms < end_ms - _tenth_ms(run):
        return None
    return max(at_ms, end_ms)


def _tenth_ms(run: Run) -> int:
    return run.every_ms // 10

"""When the start of a job by a calendar timer is due. The period is 100 ms here.

tests/raftctl/ha/test_once_calendar.py has the real schedules."""

from types import SimpleNamespace

import pytest

from raftd.ha.jobs import periods
from raftd.ha.jobs.timers import Firing
from raftd.workloads.jobs import Run

RUN = Run("new", "node1", every_ms=100, started_ms=0, revision=0)
SCHEDULED = Run("last", "node2", 100, 1005, 1, period_began_ms=1000, next_ms=1100, interval_ms=100)
UNSCHEDULED = SCHEDULED._replace(next_ms=None, period_began_ms=1030, started_ms=1030)


def firing(scheduled_ms, *, advance_ms=0, is_catch_up=False, has_next=True):
    """Return a firing of a timer for every 10 ms. `advance_ms` is a change to summer time."""
    schedule = SimpleNamespace(
        first_after=lambda after_ms: (after_ms // 10 + 1) * 10 if has_next else None,
        clock_advance_ms=lambda *_: advance_ms,
    )
    return Firing(schedule, scheduled_ms, delay_ms=30, is_catch_up=is_catch_up)


@pytest.mark.parametrize(
    ("last", "at_ms", "fired", "began_ms"),
    [
        (None, 1020, firing(1000), 1000),
        (SCHEDULED, 1125, firing(1100), 1100),
        (SCHEDULED, 1090, firing(1090), 1100),
        (SCHEDULED, 1110, firing(1080), None),
        (SCHEDULED, 1000, firing(1000, advance_ms=95), None),
        (SCHEDULED, 1080, firing(1080, advance_ms=20), 1080),
        (SCHEDULED, 1050, firing(1050, advance_ms=100), None),
        (SCHEDULED._replace(started_ms=1100), 1150, firing(1100), 1100),
        (SCHEDULED._replace(started_ms=1100), 1150, firing(1100, is_catch_up=True), None),
        (SCHEDULED, 1150, firing(1100, is_catch_up=True), 1100),
        (UNSCHEDULED, 1119, firing(1100), None),
        (UNSCHEDULED, 1120, firing(1100), 1100),
        (UNSCHEDULED, 1100, firing(1120), 1120),
        (UNSCHEDULED, 1200, firing(1080), None),
    ],
)
def test_a_start_counts_at_its_scheduled_time(last, at_ms, fired, began_ms):
    run = periods.begin(RUN, last, at_ms, fired)
    assert (run and run.period_began_ms) == began_ms
    assert run is None or run.is_extra == fired.is_catch_up


def test_a_run_records_the_first_scheduled_time_at_which_the_next_run_is_due():
    run = periods.begin(RUN, None, 1000, firing(1000))
    assert (run.next_ms, run.interval_ms, run.grace_ms) == (1090, 90, 80)
    assert periods.begin(RUN, None, 1000, firing(1000, has_next=False)).next_ms is None


def test_a_long_run_serves_the_scheduled_times_during_it():
    def next_ms(run, ended_ms):
        return periods.served_until(run, ended_ms).next_ms

    assert [next_ms(SCHEDULED, ended) for ended in (950, 1099, 1100, 1250)] == [
        1100,
        1100,
        1200,
        1300,
    ]
    assert next_ms(SCHEDULED._replace(interval_ms=300), 1100) == 1400
    assert next_ms(UNSCHEDULED, 1250) is None

    ended = SCHEDULED._replace(ended_ms=1100)
    times_ms = (1002, 1005, 1006, 1100, 1101)
    assert [periods.was_running_at(ended, firing(time)) for time in times_ms] == [0, 0, 1, 1, 0]
    assert not periods.was_running_at(SCHEDULED, firing(1100))
    assert not periods.was_running_at(ended, None)

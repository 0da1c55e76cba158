"""A job with a calendar timer follows its schedule, as the real `systemd-analyze` computes it."""

import json
import shutil
import time
from datetime import datetime, timedelta
from zoneinfo import ZoneInfo

import pytest

from raftd.ha.base.programs import ProgramFailed, run
from raftd.ha.jobs import timers
from tests.raftctl.ha.job_store import HOUR_MS, Service, clock, store

__all__ = ["clock", "store"]

pytestmark = [
    pytest.mark.system,
    pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="needs systemd"),
]

THURSDAY_MS = 1_798_675_200_000
"""2026-12-31T00:00:00Z. The tests count hours from this time."""
FRIDAY = 24
SUNDAY = 72
MONDAY = 96
WEEKDAYS = "Mon..Fri *-*-* 02:00:00 UTC"


def moment_ms(hours):
    return THURSDAY_MS + round(hours * HOUR_MS)


def timestamp(hours):
    return time.strftime("%a %Y-%m-%d %H:%M:%S UTC", time.gmtime(moment_ms(hours) // 1000))


@pytest.fixture
def fires(raftctl, store, monkeypatch):
    """A function that fires a timer, by default for 02:00 on weekdays, and returns whether the job
    runs."""
    service = Service(monkeypatch)

    def fire(hours, *, on=WEEKDAYS, every="1d", booted=-9999, restarts=0, retry=0, **settings):
        service.timer = {
            "SubState": "waiting",
            "TimersCalendar": f"{{ OnCalendar={on} ; next_elapse=(null) }}",
            "AccuracyUSec": "1min",
            "InactiveExitTimestamp": timestamp(booted),
            "LastTriggerUSec": timestamp(hours),
            **settings,
        }
        store.clock.ms = moment_ms(hours)
        service.begin(by_timer=not restarts, restarts=restarts)
        done = raftctl("once", "backup", "--every", every, "--retry", str(retry))
        assert done.code in {0, 123}, done.err
        return done.code == 0

    return fire


@pytest.mark.parametrize("is_local", [False, True])
@pytest.mark.parametrize(
    ("zone", "day"),
    [
        ("Europe/Berlin", "2027-03-27"),
        ("Europe/Berlin", "2027-10-30"),
        ("Australia/Lord_Howe", "2027-10-02"),
        ("Asia/Kathmandu", "2027-01-01"),
    ],
)
@pytest.mark.parametrize("interval_h", [4, 24])
def test_each_scheduled_time_has_one_run_in_any_time_zone(
    fires, monkeypatch, zone, day, interval_h, is_local
):
    on = f"*-*-* 00/{interval_h}:00:00" if interval_h < 24 else "*-*-* 04:00:00"
    if is_local:
        monkeypatch.setattr(timers, "_LOCAL_TIME_ZONE", f"/usr/share/zoneinfo/{zone}")

        def run_in_zone(*words, environment):
            return run(*words, environment=environment | {"TZ": zone})

        monkeypatch.setattr(timers, "run", run_in_zone)
    else:
        on += f" {zone}"
    first = datetime.fromisoformat(f"{day} 04:00").replace(tzinfo=ZoneInfo(zone))
    for step in range(0, 3 * interval_h if interval_h == 24 else 32, interval_h):
        scheduled = first + timedelta(hours=step)
        hours = (scheduled.timestamp() * 1000 - THURSDAY_MS) / HOUR_MS
        results = [fires(hours + late, on=on, every=f"{interval_h}h") for late in (0, 0.01)]
        assert results == [True, False], scheduled


def test_a_random_delay_neither_skips_nor_repeats_a_run(fires):
    timer = {"on": "*-*-* 02:00:00 UTC", "RandomizedDelayUSec": "23h"}
    assert fires(24.9, **timer)
    assert [fires(FRIDAY + late, **timer) for late in (2.1, 12, 24.9)] == [True, False, False]


def test_staggered_hosts_make_one_run_in_each_period(fires):
    def night(day, *hours):
        return [fires(day * 24 + hour, on=f"*-*-* 0{hour}:00:00 UTC") for hour in hours]

    assert night(0, 2, 3, 4) == [True, False, False]
    assert night(1, 4) == [True]
    for day in (2, 3):
        assert night(day, 2, 3, 4) == [True, False, False]


@pytest.mark.parametrize("every", ["20h", "1d"])
def test_further_times_of_the_night_only_retry(fires, raftctl, monkeypatch, every):
    def night(day, *results):
        ran = []
        for hour, result in zip((2, 3, 4), results, strict=True):
            ran.append(fires(day * 24 + hour, on="*-*-* 02,03,04:00:00 UTC", every=every, retry=2))
            monkeypatch.setenv("SERVICE_RESULT", result)
            raftctl("once", "backup", "--every", every, "--ended")
        return ran

    assert night(0, "success", "success", "success") == [True, False, False]
    assert night(1, "timeout", "timeout", "success") == [True, True, True]
    assert night(2, "timeout", "success", "success") == [True, True, False]


def test_a_catch_up_start_does_not_repeat_a_run(fires):
    assert fires(FRIDAY + 2)
    assert not fires(SUNDAY + 12, booted=SUNDAY + 12)
    assert fires(MONDAY + 2)


@pytest.mark.parametrize("restarts", [0, 1])
@pytest.mark.parametrize("hour", [9, 25])
def test_one_host_makes_up_for_a_missed_run(fires, store, hour, restarts):
    assert fires(hour, booted=hour, restarts=restarts)
    assert store.record()["extra"]
    assert not fires(hour + 0.5, booted=hour + 0.5)
    assert [fires(FRIDAY + 2), fires(FRIDAY + 2)] == [True, False]


def test_no_catch_up_run_follows_another_run_after_the_missed_time(fires, store):
    store.clock.ms = moment_ms(FRIDAY + 8)
    record = {"run": "test", "every_ms": 24 * HOUR_MS, "extra": True, "period_began_ms": 0}
    store.put(json.dumps(record))
    assert not fires(FRIDAY + 9, booted=FRIDAY + 9)


def test_a_delayed_run_of_the_previous_release_does_not_cancel_the_next_run(fires, store):
    store.clock.ms = moment_ms(7)
    store.put(json.dumps({"run": "old", "every_ms": 20 * HOUR_MS}))
    timer = {"every": "22h", "RandomizedDelayUSec": "6h"}
    assert not fires(7.9, **timer)
    assert fires(FRIDAY + 5, **timer)
    assert store.record()["period_began_ms"] == moment_ms(FRIDAY + 2)


def test_a_monotonic_start_counts_when_it_happens(fires, store):
    assert fires(9, TimersMonotonic="{ OnUnitActiveUSec=1d ; next_elapse=0 }")
    assert store.record()["period_began_ms"] == moment_ms(9)


def test_a_start_counts_when_it_happens_if_the_schedule_cannot_be_evaluated(
    fires, store, monkeypatch
):
    def fail(*_):
        raise ProgramFailed("systemd-analyze failed")

    monkeypatch.setattr(timers.Schedule, "first_after", fail)
    assert fires(2.01)
    assert store.record()["period_began_ms"] == moment_ms(2.01)


@pytest.mark.parametrize(
    ("expression", "last_h"),
    [
        ("*:*:* UTC", 9),
        ("02:*:* UTC", 3 - 1 / 3600),
        ("*:*:0/0.5 UTC", 9),
        ("2026-06-01 UTC", -213 * 24),
        ("2020-01-01 UTC", None),
    ],
)
def test_the_last_scheduled_time_is_found_in_any_schedule(expression, last_h):
    last_ms = timers.Schedule((expression,)).last_between(moment_ms(-8000), moment_ms(9))
    assert last_ms == (last_h and moment_ms(last_h))


@pytest.mark.parametrize("is_drained", [False, True])
def test_only_a_drained_host_skips_the_start_after_a_long_run(
    fires, raftctl, fake_node, store, monkeypatch, is_drained
):
    assert fires(2)
    store.clock.ms = moment_ms(FRIDAY + 3)
    monkeypatch.setenv("SERVICE_RESULT", "success")
    raftctl("once", "backup", "--every", "1d", "--ended")
    status = store.status({})
    status["status"]["node"] = "node2"
    status["status"]["members"][0]["drained"] = is_drained
    fake_node.answers["GetStatus"] = status
    assert fires(FRIDAY + 3) != is_drained
    assert fires(MONDAY + 2)

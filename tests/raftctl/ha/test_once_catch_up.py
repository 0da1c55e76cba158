"""The catch-up start of a persistent timer makes up for a missed run, and cancels no other run."""

import json
import shutil
import time

import pytest

from raftd.ha.base.programs import ProgramFailed, run
from raftd.ha.jobs import timers
from tests.raftctl.ha.job_store import HOUR_MS, Service, clock, store

__all__ = ["clock", "store"]

pytestmark = [
    pytest.mark.system,
    pytest.mark.skipif(not shutil.which("systemd-analyze"), reason="needs systemd"),
]

NIGHTLY = ("once", "backup", "--every", "20h")
THURSDAY_MS = 1_798_675_200_000
"""2026-12-31T00:00:00Z. The tests count hours from this time."""
FRIDAY = 24
SUNDAY = 72
MONDAY = 96


def moment_ms(hours):
    return THURSDAY_MS + round(hours * HOUR_MS)


def timestamp(hours):
    return time.strftime("%a %Y-%m-%d %H:%M:%S UTC", time.gmtime(moment_ms(hours) // 1000))


@pytest.fixture
def fires(raftctl, store, monkeypatch):
    """A function that fires a timer for 02:00 on weekdays, and returns whether the job runs."""
    service = Service(monkeypatch)

    def fire(hours, *, booted=-100, restarts=0, **settings):
        properties = {
            "Persistent": "yes",
            "TimersCalendar": "{ OnCalendar=Mon..Fri *-*-* 02:00:00 UTC ; next_elapse=(null) }",
            "AccuracyUSec": "1min",
            "InactiveExitTimestamp": timestamp(booted),
            "LastTriggerUSec": timestamp(hours),
        }
        lines = [f"{name}={value}" for name, value in (properties | settings).items()]

        def answer(*words, **options):
            return "\n".join(lines) if words[0] == "systemctl" else run(*words, **options)

        monkeypatch.setattr(timers, "run", answer)
        store.clock.ms = moment_ms(hours)
        service.begin(by_timer=not restarts, restarts=restarts)
        done = raftctl(*NIGHTLY)
        assert done.code in {0, 123}, done.err
        return done.code == 0

    return fire


def test_a_run_that_another_host_has_made_is_not_repeated(fires):
    assert fires(FRIDAY + 2)
    assert not fires(SUNDAY + 12, booted=SUNDAY + 12)
    assert fires(MONDAY + 2)


@pytest.mark.parametrize("restarts", [0, 1])
@pytest.mark.parametrize("hour", [9, 23])
def test_one_host_makes_up_for_a_missed_run(fires, store, hour, restarts):
    assert fires(hour, booted=hour, restarts=restarts)
    assert store.record()["extra"]
    assert not fires(hour + 0.5, booted=hour + 0.5)
    assert [fires(FRIDAY + 2), fires(FRIDAY + 2)] == [True, False]


def test_a_start_that_is_not_recognized_does_not_repeat_the_catch_up_run(fires):
    """This is how a host with release 0.6.0 decides."""
    assert fires(2)
    assert fires(FRIDAY + 9, booted=FRIDAY + 9)
    assert not fires(FRIDAY + 9.1, Persistent="no")


def test_no_catch_up_run_follows_a_recent_extra_run(fires, store):
    store.clock.ms = moment_ms(20)
    record = {"run": "test", "every_ms": 20 * HOUR_MS, "extra": True, "period_began_ms": 0}
    store.put(json.dumps(record))
    assert not fires(FRIDAY + 9, booted=FRIDAY + 9)


@pytest.mark.parametrize(
    ("booted", "fired", "settings"),
    [
        (1.999, 2, {}),
        (2.05, 2.05, {}),
        (2.5, 3.4, {"RandomizedDelayUSec": "1h 30min"}),
        (1, 5, {}),
        (9, 9, {"TimersMonotonic": "{ OnUnitActiveUSec=1d ; next_elapse=0 }"}),
    ],
)
def test_a_start_that_may_be_the_scheduled_one_is_regular(fires, store, booted, fired, settings):
    assert fires(fired, booted=booted, **settings)
    assert "extra" not in store.record()


def test_a_start_is_regular_if_the_schedule_cannot_be_evaluated(fires, store, monkeypatch):
    def fail(*_):
        raise ProgramFailed("systemd-analyze failed")

    monkeypatch.setattr(timers.Schedule, "first_between", fail)
    assert fires(2)
    assert "extra" not in store.record()


@pytest.mark.parametrize(
    "lines",
    [
        "Next elapse: Thu 2026-12-31 02:00:00 GMT",
        "Next elapse: Thu 2026-12-31 03:00:00 CET\n   (in UTC): Thu 2026-12-31 02:00:00 UTC",
    ],
)
def test_the_schedule_is_read_in_any_time_zone(monkeypatch, lines):
    monkeypatch.setattr(timers, "run", lambda *_, **__: f"Next elapse: never\n\n{lines}\n")
    schedule = timers.Schedule(("2020-01-01", "02:00 UTC"))
    assert schedule.first_between(moment_ms(0), moment_ms(5)) == moment_ms(2)

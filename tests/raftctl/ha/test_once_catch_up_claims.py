"""The claims of catch-up starts, with a schedule that does not need systemd."""

import pytest

from raftd.ha.jobs import own_service
from tests.raftctl.ha.job_store import HOUR_MS, clock, store

__all__ = ["clock", "store"]

THURSDAY_MS = 1_798_675_200_000
"""2026-12-31T00:00:00Z. The tests count hours from this time."""
THURSDAY, FRIDAY, MONDAY = 2, 26, 98
"""The scheduled times, at 02:00."""


class Weekdays:
    def first_between(self, after_ms, until_ms):
        times_ms = [THURSDAY_MS + hours * HOUR_MS for hours in (THURSDAY, FRIDAY, MONDAY)]
        return next((time_ms for time_ms in times_ms if after_ms < time_ms <= until_ms), None)


@pytest.fixture
def runs(raftctl, store, monkeypatch):
    def start(hours, schedule=None):
        monkeypatch.setattr(own_service, "catch_up_schedule", lambda _: schedule)
        store.clock.ms = THURSDAY_MS + hours * HOUR_MS
        return raftctl("once", "backup", "--every", "20h").code == 0

    return start


def test_a_catch_up_run_does_not_cancel_the_next_run(runs):
    assert runs(THURSDAY + 7, Weekdays())
    assert runs(FRIDAY)


def test_a_catch_up_start_does_not_repeat_a_run(runs):
    assert runs(FRIDAY)
    assert not runs(MONDAY - 12, Weekdays())
    assert runs(MONDAY)

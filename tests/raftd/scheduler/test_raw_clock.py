"""The event loop's time is never slewed, but the comparison of wall clocks follows slewing."""

import time

import pytest
import trio

from raftd.scheduler import raw_clock


@pytest.mark.system
def test_only_the_event_loop_uses_the_raw_clock(monkeypatch):
    now = raw_clock.RawClock.current_time
    assert (now.func, now.args) == (time.clock_gettime, (time.CLOCK_MONOTONIC_RAW,))
    monkeypatch.setattr(raw_clock.RawClock, "current_time", lambda _: 100.0)
    monkeypatch.setattr(raw_clock, "monotonic", lambda: 90.0)

    async def read():
        return trio.current_time(), raw_clock.monotonic_time()

    assert trio.run(read, clock=raw_clock.RawClock()) == (100, 90)
    assert raw_clock.RawClock().deadline_to_sleep_time(101) == 1

"""When a host is reset, with devices that fire between one and two timeouts after the last feed.

The real WatchdogFeeder runs in virtual time. One set is fenced, and its lease expires at UNTIL.
"""

from __future__ import annotations

import math
import random

import pytest

from raftd.ha.base.margins import Margins
from raftd.ha.fence.device import SHORT_TIMEOUT_S, TIMEOUT_S
from raftd.ha.fence.feeder import TURN_S, WatchdogFeeder
from tests.raftd.ha.agent.elections import make_world
from tests.raftd.ha.agent.steps import three

__all__ = ["make_world", "three"]

UNTIL = 20.0
IN_TIME = UNTIL - 5 - TURN_S
"""Agents of 0.3.0 have until then to stop a set, and to report that."""
SEEDS = range(300)


class Reset(Exception):
    pass


class Host:
    """The clock, the device and the files. `run` returns the time of the reset, or infinity."""

    def __init__(self, seed):
        self.chance = chance = random.Random(seed)
        # iTCO_wdt accepts 3 s, or 4 s on some chipsets. Those that need 5 s count correctly.
        self.shortest_s = chance.choice((SHORT_TIMEOUT_S, SHORT_TIMEOUT_S, 4, TIMEOUT_S))
        countdowns = chance.choice((1, 2, chance.uniform(1, 2)))
        self.countdowns = countdowns if self.shortest_s < TIMEOUT_S else 1
        self.now = chance.uniform(0, TURN_S)
        self.stops_at = self.killed_at = self.freezes_at = math.inf
        self.delay = lambda: 0
        """How long the daemon is frozen between reading the clock and its next step."""
        self._fires_at = math.inf
        self._timeout_s = TIMEOUT_S

    def run(self):
        feeder = WatchdogFeeder(self, self, self._clock)
        try:
            while self.now < 3 * UNTIL:
                if self.now >= self.killed_at:
                    self.killed_at = math.inf
                    self.feed(self._timeout_s)  # the kernel does that when it closes the file
                    self._sleep(self.chance.uniform(0.05, 0.7))
                    feeder = WatchdogFeeder(self, self, self._clock)
                feeder.turn(must_end=False)
                self._sleep(TURN_S if self.now < self.freezes_at else 3 * UNTIL)
        except Reset:
            return self.now
        return math.inf

    def _sleep(self, seconds):
        self.now = min(self.now + seconds, self._fires_at)
        if self.now == self._fires_at:
            raise Reset

    def _clock(self):
        now = self.now
        self._sleep(self.delay())
        return now

    def deadlines(self):
        return {"app.service": UNTIL} if self.now < self.stops_at else {}

    def publish_state(self, word):
        pass

    def feed(self, timeout_s=TIMEOUT_S):
        self._timeout_s = timeout_s
        self._fires_at = self.now + timeout_s * self.countdowns

    def reset_host(self):
        raise Reset


def test_the_device_alone_resets_the_host_with_a_margin_whenever_the_daemon_freezes():
    for seed in SEEDS:
        host = Host(seed)
        host.freezes_at = host.chance.uniform(0, UNTIL - 2)
        assert host.run() <= UNTIL - (1 if host.shortest_s == 4 else 2), seed


def test_the_reset_comes_in_time_after_a_delayed_feed():
    for seed in SEEDS:
        host = Host(seed)
        at, delays = host.chance.uniform(UNTIL - 13, UNTIL - 7), [host.chance.uniform(0, 10)]
        host.delay = lambda: delays.pop() if delays and host.now >= at else 0  # noqa: B023
        assert host.run() < UNTIL, seed


def test_the_reset_comes_in_time_after_the_daemon_was_killed():
    for seed in SEEDS:
        host = Host(seed)
        host.killed_at = host.chance.uniform(UNTIL - 13, UNTIL)
        assert host.run() < UNTIL, seed


def test_a_device_that_needs_one_timeout_resets_in_time_however_slow_the_daemon_is():
    for seed in SEEDS:
        host = Host(seed)
        host.countdowns, host.reset_host = 1, lambda: None
        host.delay = lambda: host.chance.choices((0, 0.5, 2.7, 4.7), (8, 2, 1, 1))[0]  # noqa: B023
        assert host.run() <= UNTIL, seed


def test_the_daemon_resets_the_host_if_the_device_never_does():
    host = Host(0)
    host.countdowns = math.inf
    assert IN_TIME < host.run() < UNTIL


def test_a_set_that_stops_in_time_causes_no_reset():
    for seed in SEEDS[:100]:
        host = Host(seed)
        host.stops_at = IN_TIME - TURN_S - host.chance.choice((0, host.chance.uniform(0, 9)))
        host.killed_at = host.chance.choice((math.inf, host.chance.uniform(0, UNTIL - 11)))
        assert host.run() == math.inf, seed


def test_one_bad_reading_of_a_deadline_causes_no_reset():
    host = Host(0)
    host.deadlines = lambda: {"app.service": 0 if 5 <= host.now < 5 + TURN_S else host.now + 20}
    assert host.run() == math.inf


@pytest.mark.long
@pytest.mark.parametrize("seed", range(8))
def test_two_hosts_never_run_the_set_if_the_daemon_is_killed_before_the_reset(three, seed):
    """With real agents and nodes, and the shortest TTL that the default election timeout allows."""
    chance = random.Random(seed)
    world = three(Margins(27, fences=True))
    holder = world["node1"]
    holder.watchdog.countdowns = chance.uniform(1, 2)
    holder.has_leftovers = holder.disk_hangs = True
    holder.cut()
    world.run(1)
    world.run(holder.until - chance.uniform(2, 8) - world.now)
    if not holder.watchdog.resets:
        holder.watchdog.kill()
        world.run(0.2)
        holder.watchdog.start()
    world.run(45)
    assert (holder.watchdog.resets, world.running()) == (1, ["node2"])

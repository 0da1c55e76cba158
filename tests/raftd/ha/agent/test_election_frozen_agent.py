"""systemd's watchdog replaces a frozen agent in time to kill its set, but spares a busy agent."""

import math
import random

import pytest

from raftd.ha.base.margins import Margins
from raftd.ha.local.host import WATCHDOG_S
from raftd.ha.local.settings import Settings
from tests.raftd.ha.agent.elections import make_world
from tests.raftd.ha.agent.elections_host import TARGET, FakeHost
from tests.raftd.ha.agent.steps import FENCED, SLOW, USUAL, move_request, seeds, three

__all__ = ["make_world", "three"]


class SystemdWatchdog:
    """Kills and restarts the agent of a machine that has not fed it in time."""

    def __init__(self, machine, monkeypatch):
        self._machine = machine
        self._fires_at = math.inf
        self.timeouts = set()
        self.kills = 0

        def feed(host, watchdog_s, *, now=False):
            if host is machine.host:
                self._feed(watchdog_s)

        machine.watchdog_at = math.inf
        monkeypatch.setattr(FakeHost, "feed", feed)

    def _feed(self, watchdog_s):
        world = self._machine.world
        self.timeouts.add(watchdog_s)
        self._fires_at = world.now + watchdog_s
        world.at(self._fires_at + 1e-6, self._fire_if_due)

    def _fire_if_due(self):
        if self._machine.world.now >= self._fires_at:
            self._fires_at = math.inf
            self.kills += 1
            self._machine.kill_elect()


def run_until_kill_time(holder, margins, before_s):
    """Partition the holder, and advance to `before_s` seconds before it would kill its set."""
    world = holder.world
    holder.cut()
    world.run(1)
    world.run(holder.until - margins.kill_s - before_s - world.now)


@pytest.mark.long
@pytest.mark.parametrize("before_s", [0.1, 1.5, 3, 6])
def test_a_slow_service_is_killed_in_time_if_the_agent_freezes(three, monkeypatch, before_s):
    world = three()
    holder = world["node1"]
    holder.stop_s = 1000
    watchdog = SystemdWatchdog(holder, monkeypatch)
    run_until_kill_time(holder, USUAL, before_s)
    holder.process.frozen_until = world.now + 1000
    world.run(20)  # This fails if the service runs on two hosts.
    assert (world.running(), watchdog.kills) == (["node2"], 1)


@pytest.mark.long
@pytest.mark.parametrize("margins", [USUAL, FENCED, SLOW], ids=["usual", "fenced", "slow"])
def test_the_timeout_stays_long_while_the_lease_is_renewed(three, monkeypatch, margins):
    world = three(margins)
    holder = world["node1"]
    holder.stop_s = 30
    watchdog = SystemdWatchdog(holder, monkeypatch)
    world.run(20)
    move_request(world, "node2")
    world.run(35)
    assert (world.running(), watchdog.timeouts) == (["node2"], {WATCHDOG_S})


@pytest.mark.long
@pytest.mark.parametrize("seed", seeds(2))
@pytest.mark.parametrize("heals_before_s", [4.9, 1.5, -10])
def test_a_busy_agent_is_not_killed_in_a_partition(three, monkeypatch, heals_before_s, seed):
    world, chance = three(), random.Random(seed)
    holder = world["node1"]
    holder.stop_s = 1000
    holder.delay = lambda: chance.uniform(0, 0.3)
    watchdog = SystemdWatchdog(holder, monkeypatch)
    run_until_kill_time(holder, USUAL, heals_before_s)
    holder.heal()
    world.run(30)
    assert min(watchdog.timeouts) < WATCHDOG_S
    assert (len(world.running()), watchdog.kills) == (1, 0)


def test_an_agent_that_pauses_at_the_kill_time_is_not_killed(three, monkeypatch):
    world = three()
    holder = world["node1"]
    holder.stop_s = 1000
    watchdog = SystemdWatchdog(holder, monkeypatch)
    run_until_kill_time(holder, USUAL, 1)
    holder.process.frozen_until = world.now + 1.5
    world.run(20)
    assert (world.running(), watchdog.kills, min(watchdog.timeouts)) == (["node2"], 0, 2)


@pytest.mark.long
def test_the_timeout_of_a_set_of_addresses_does_not_shrink(make_world, monkeypatch):
    world = make_world("node1", unit=TARGET)
    holder = world["node1"]
    holder.needs_address = True
    holder.settings = Settings(Margins(15, stop_s=2))
    holder.elect()
    world.run(3)
    assert world.running() == ["node1"]
    watchdog = SystemdWatchdog(holder, monkeypatch)
    holder.cut()
    world.run(20)
    assert (world.running(), watchdog.timeouts) == ([], {WATCHDOG_S})

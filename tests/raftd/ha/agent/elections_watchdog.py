"""`Watchdog`: the watchdog device of a host in elections.py, with the real keeper."""

from __future__ import annotations

import math

from raftd.ha.fence.device import SHORT_TIMEOUT_S, TIMEOUT_S
from raftd.ha.fence.feeder import TURN_S, WatchdogFeeder
from raftd.ha.fence.files import WatchdogFiles
from tests.raftd.ha.agent.elections_host import dawdle


class Watchdog(WatchdogFiles):
    """The device, and the keeper's process with its files."""

    shortest_s = SHORT_TIMEOUT_S

    def __init__(self, machine, spawn):
        self._machine = machine
        self._spawn = spawn
        self._fires_at = self._looks_at = math.inf
        self._timeout_s = TIMEOUT_S
        self._is_open = False
        self.process = None
        self.said = b""
        self.must_exit = False
        self.resets = 0
        self.countdowns = 1.0
        """The device resets the host so many timeouts after its last feed."""

    def start(self):
        if self.process is None or self.process.has_ended:
            self.must_exit = False
            self.process = self._spawn(self._keep)

    def kill(self):
        if self.process is not None:
            self.process.kill()
        if self._is_open:  # the kernel feeds the device when it closes the file
            self.feed(self._timeout_s)
        self.said, self._is_open = b"", False

    def power_off(self):
        self.kill()
        self._fires_at = math.inf

    def _keep(self):
        feeder = WatchdogFeeder(self, self, self._now)
        while feeder.turn(must_end=self.must_exit):
            self.process.sleep(TURN_S)
        self.said = b""

    def _now(self):
        now = self._machine.world.now
        dawdle(self._machine, self.process)
        return now

    def publish_state(self, word):
        dawdle(self._machine, self.process)
        self.said = word

    def deadlines(self):
        until = self._machine.files.fence
        dawdle(self._machine, self.process)
        return {} if until is None else {self._machine.elected: until}

    def feed(self, timeout_s=TIMEOUT_S):
        self._timeout_s, self._is_open = timeout_s, True
        self._fires_at = self._machine.world.now + timeout_s * self.countdowns
        self._schedule()

    def disarm(self):
        dawdle(self._machine, self.process)
        self._fires_at, self._is_open = math.inf, False

    def reset_host(self):
        self._fires_at = self._machine.world.now
        self._schedule()

    def _schedule(self):
        if self._fires_at < self._looks_at:
            self._looks_at = self._fires_at
            self._machine.world.at(self._looks_at, self._look)

    def _look(self):
        now = self._machine.world.now + 1e-6
        if self._fires_at <= now:
            self.resets += 1
            self._machine.power_off()
        if self._looks_at <= now:
            self._looks_at = math.inf
            self._schedule()

"""What outlives a node's processes: its disk, its clock, and what it has promised."""

from __future__ import annotations

import time
from collections.abc import Callable
from copy import copy
from random import Random
from typing import TYPE_CHECKING

from raftd.api.leases import leases
from raftd.raft.configuration import Configuration
from tests.raftd.storage.simulation import SimulatedFiles
from tests.simulation.checks.shadow import Durable
from tests.simulation.simulator.machine import Machine
from tests.simulation.simulator.virtual_time import Clock

if TYPE_CHECKING:
    from tests.simulation.simulator.process import Process

NOON = 1_763_900_000.0
"""What wall clocks show at the beginning."""


class Host:
    """`process` is `None` while it is down. `machine` is the state machine's state on disk."""

    def __init__(self, name: str, seed: str, initial: Configuration, disk_latency: float) -> None:
        self.name = name
        self.random = Random(f"host {name} {seed}")
        self.files = SimulatedFiles()
        self.files.dice = self.random
        self.clock = Clock(self.random.uniform(0.0, 1000.0))
        self.boot_clock = self.clock
        """CLOCK_BOOTTIME. It is another clock if the machine can sleep or slews its time."""
        self.process: Process | None = None
        self.is_unwinding = False
        """The tasks of a dead process have not ended yet."""
        self.machine: Machine | None = None
        self.keys = None
        """Its KeyStore, as the last start loaded it."""
        self.wall_offset = 0.0
        self.lives = 0
        self.rotten = False
        """A bit of its disk flipped, and nobody has noticed yet."""
        self.excluded = ""
        """Why it does not count any more: it was found damaged, or was wiped."""
        self.is_left_out = False
        """Nobody starts it any more."""
        self.met: frozenset[str] = frozenset()
        """The peers whose identity its disk knew when it was last looked at."""
        self.membership_index = 0
        """The entry that admitted it; 0: it was there from the beginning."""
        self.initial = initial
        self.durable = Durable(initial)
        self.disk_latency = disk_latency
        self.slow_disk = 0.0
        """Seconds that each call on the disk may take on top."""
        self.slow_saves = 0.0
        """Seconds that each save of the log takes on top."""
        self.stalls: Callable[[Callable[..., object]], bool] | None = None
        """Says which calls on the disk do not end."""
        self.run_period = 0.0
        """If this is not 0, its process is stopped for most of each period of so many seconds."""
        self.differs = False
        """Its node finds in each life that its state is not the cluster's."""

    @property
    def lease_clock(self) -> Clock:
        """The one by which raftd tells holders how long their leases last."""
        return self.boot_clock if leases.CLOCK == time.CLOCK_BOOTTIME else self.clock

    def slew(self, now: float, rate: float) -> None:
        """Change the speed of CLOCK_BOOTTIME. The node's raw clock is not affected."""
        if self.boot_clock is self.clock:
            self.boot_clock = copy(self.clock)
        self.boot_clock.set_rate(now, rate)

    def disk_time(self) -> float:
        """How long the next call on the disk takes."""
        seconds = self.disk_latency * (0.3 + 1.4 * self.random.random())
        return seconds + self.slow_disk * self.random.random() if self.slow_disk else seconds

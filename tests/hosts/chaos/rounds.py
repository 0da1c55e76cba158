"""`play` runs one round of actions, and repairs everything. Actions work with a `Round`."""

from __future__ import annotations

import random
import time
from collections.abc import Callable, Sequence
from functools import partial

from tests.hosts.chaos.failover import check_healing, check_next_takes_over
from tests.hosts.chaos.lab import STATUS_S, Lab
from tests.hosts.chaos.properties import RECOVERY_S, Situation, Violation
from tests.hosts.chaos.shapes import Shape
from tests.hosts.package.hosts import ADDRESSES

FAILOVER_S = 22
"""After this long, a lease that nobody has renewed is over."""
SHORTEST_ROUND_S = 3


class NotNow(Exception):
    """No host or set is suitable for the action."""


class Round:
    """Chooses hosts and sets, and collects the repairs: those of disks come first, and those
    that need a quorum last."""

    def __init__(self, lab: Lab, chance: random.Random) -> None:
        self.lab = lab
        self.chance = chance
        self.situation = lab.situation
        self.disk_repairs: list[Callable[[], object]] = []
        self.host_repairs: list[Callable[[], object]] = []
        self.cluster_repairs: list[Callable[[], object]] = []
        self.is_undisturbed = True
        """No action of this round has run yet."""
        self._favourite = chance.choice(lab.shapes)

    def pick(self, choices: Sequence):
        draw = self.chance.random()  # always one draw, so that later choices stay the same
        if not choices:
            raise NotNow
        return choices[int(draw * len(choices))]

    def shape(self, suits: Callable[[Shape], object] = lambda _: True) -> Shape:
        """The actions of a round mostly meet in one set."""
        suitable = [each for each in self.lab.shapes if suits(each)]
        return self.pick(suitable + [each for each in suitable if each is self._favourite] * 12)

    def repair(self) -> None:
        for repair in self.disk_repairs:
            repair()
        for repair in (*self.host_repairs, *self.cluster_repairs):
            self.lab.bring_up()
            repair()
        self.lab.bring_up()

    def running(self) -> list[str]:
        return [node for node in ADDRESSES if node not in self.situation.off]

    def holders(self, shape: Shape) -> list[str]:
        return [node for node in self.running() if node in self.lab.observer.parts[shape.name]]

    def standby(self, shape: Shape) -> str:
        return self.pick([node for node in self.running() if node not in self.holders(shape)])

    def host(self, shape: Shape | None = None) -> str:
        """Mostly the holder."""
        return self.pick(self.running() + self.holders(shape or self._favourite) * 4)

    def intact_host(self, shape: Shape | None = None) -> str:
        """For changes to files, which need space."""
        node = self.host(shape)
        if node in self.situation.impaired:
            raise NotNow
        return node

    def repair_on(self, node: str, script: str) -> None:
        self.host_repairs.append(partial(self.lab.type, node, script))

    def repair_in_cluster(self, node: str, script: str) -> None:
        def insist() -> None:
            end = time.monotonic() + RECOVERY_S
            while not self.lab.type(node, script):
                if time.monotonic() > end:
                    raise Violation(f"{script} still fails {RECOVERY_S} s after the repair")
                self.lab.pause(STATUS_S)

        self.cluster_repairs.append(insist)


ACTIONS: dict[str, Callable[[Round], None]] = {}


def action(function: Callable[[Round], None]) -> Callable[[Round], None]:
    ACTIONS[function.__name__.replace("_", "-")] = function
    return function


def play(lab: Lab, chance: random.Random, names: Sequence[str]) -> None:
    """A third of the rounds without a trouble are repaired in the middle of the failover.

    A status of OK is always tested during a lasting fault, and after a third of the repairs."""
    gaps = [chance.choice((0, 1, 5, 15)) * chance.random() for _ in names]
    is_brief, brief_s = chance.random() < 1 / 3, chance.uniform(0, FAILOVER_S)
    tests_repair = chance.random() < 1 / 3
    this, start = Round(lab, chance), time.monotonic()
    for name, gap in zip(names, [0, *gaps], strict=False):
        lab.pause(gap)
        try:
            ACTIONS[name](this)
        except NotNow:
            lab.note(f"no host is suitable for {name}")
        this.is_undisturbed = False
    noticed_at = time.monotonic() + FAILOVER_S
    is_lasting = lab.situation != Situation()
    if is_brief and is_lasting and not lab.situation.troubled:
        lab.pause(brief_s)
    else:
        lab.pause(FAILOVER_S if is_lasting else SHORTEST_ROUND_S)
        lab.wait_for_outcome()
        if is_lasting:
            check_next_takes_over(lab, this.pick)
    this.repair()
    check_healing(lab)
    lab.pause(max(0, start + SHORTEST_ROUND_S - time.monotonic()))
    if tests_repair:
        lab.pause(max(0, noticed_at - time.monotonic()))
        check_next_takes_over(lab, this.pick)
        check_healing(lab)

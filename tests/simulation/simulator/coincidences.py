"""Rare situations, brought about on purpose: random faults alone come to them too seldom.

standstill        all nodes stop, and go on at the same moment, as machines of one host do: several
                  elections begin together
old leader        a leader is cut off, and leads on for long. Often it is back as soon as the next
                  leader has committed something, and at times that one is cut off then
cut in a change   while members change, a leader keeps half of the newest voters, but cannot decide
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from itertools import combinations
from random import Random
from typing import TYPE_CHECKING

from raftd.raft import quorum
from raftd.raft.configuration import Configuration

if TYPE_CHECKING:
    from tests.simulation.simulator.nemesis import Nemesis
    from tests.simulation.simulator.process import Process
    from tests.simulation.simulator.world import World

POLL = 0.005


class Coincidences:
    def __init__(self, world: World, nemesis: Nemesis) -> None:
        self._world = world
        self._nemesis = nemesis
        self._random = Random(f"coincidences {world.plan.seed}")
        self._timeout = world.plan.settings.election_timeout[1]
        self.kinds: dict[str, Callable[[], None]] = {
            "standstill": self._standstill,
            "old leader": self._old_leader,
        }

    def _standstill(self) -> None:
        seconds = self._timeout * self._random.uniform(0.5, 1.5)
        for process in self._world.up:
            self._nemesis.pause(process, seconds)
        self._world.count("standstill")

    # ---- an old leader

    def _old_leader(self) -> None:
        """Its clients still ask it. Its clock is slow, and at times its disk."""
        leader = self._world.leader()
        if leader is None:
            return
        host = leader.host
        seconds = self._timeout * self._random.uniform(1.5, 3.0)
        pairs = [(other, host.name) for other in self._world.nodes if other != host.name]
        pairs += [(one, other) for other, one in pairs]
        self._nemesis.run_clock(host, 0.5)
        if self._random.random() < 0.5:
            self._nemesis.slow_down(host, seconds)
        self._nemesis.cut("old leader", pairs, seconds)
        self._nemesis.later(lambda: self._nemesis.run_clock(host, 1.0), seconds)
        if self._random.random() < 0.4:
            self._wait_for_successor(leader, self._world.now + seconds)

    def _wait_for_successor(self, old: Process, end: float) -> None:
        if self._world.healed:
            return
        new = self._world.leader()
        if new is None or new is old or new.state.commit_index < new.state.term_start_index:
            if self._world.now < end:
                self._world.after(POLL, self._wait_for_successor, old, end)
            return
        self._nemesis.run_clock(old.host, 1.0)
        self._world.network.cut.clear()
        if self._random.random() < 0.5:
            self._separate("fallen leader", [new.name])

    # ---- members that change

    def members_changed(self, leader: Process) -> None:
        """Right now, by this leader."""
        if self._random.random() < 0.4 and not self._world.healed:
            delay = self._world.plan.latency * self._random.choice((0.0, 1.0, 2.0, 4.0))
            self._world.after(delay, self._cut_in_a_change, leader)

    def _cut_in_a_change(self, leader: Process) -> None:
        if not leader.is_dead and leader.leads and not self._world.healed:
            sides = _undecided(leader.name, leader.state.configuration)
            if sides:
                self._separate("cut in a change", self._random.choice(sides))

    def _separate(self, kind: str, side: Sequence[str]) -> None:
        """From all others."""
        pairs = [(one, other) for one in side for other in self._world.nodes if other not in side]
        seconds = self._timeout * self._random.uniform(0.5, 3.0)
        self._nemesis.cut(kind, pairs + [(other, one) for one, other in pairs], seconds)


def _undecided(leader: str, members: Configuration) -> list[tuple[str, ...]]:
    """The sides of a cut on which the leader has half of the newest voters, but cannot decide."""
    others = [name for name in members.members if name != leader]
    sides = [
        (leader, *some) for count in range(len(others)) for some in combinations(others, count)
    ]
    return [
        side
        for side in sides
        if 2 * len(set(side) & set(members.voters)) >= len(members.voters)
        and not quorum.has_majority(members, side.__contains__)
    ]

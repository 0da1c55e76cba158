"""`Lag`: for how long this node has failed to apply what the cluster has committed.

Such a node may still reach the leader. Its waiters would then keep their places in a lock's queue
without ever learning that it is their turn, and its watchers would hear nothing. On a leader, `Lag`
also measures for how long it has failed to commit.
"""

from __future__ import annotations

import trio

from raftd.node.applying.applier import Applier
from raftd.node.core import Core
from raftd.raft.state import LEADER

STUCK_TIMEOUTS = 3.5
"""A node is stuck after so many of the longest election timeouts: about the shortest TTL."""


class Lag:
    """It needs no known cause: a link that loses large messages stops a node as a full disk does.
    Time without a leader does not count, nor time in which the process did not run."""

    def __init__(self, core: Core, applier: Applier) -> None:
        self._state = core.state
        self._health = core.health
        self._applier = applier
        shortest, longest = core.settings.raft.election_timeout
        self._interval = shortest / 2
        self._limit = STUCK_TIMEOUTS * longest
        self._awaited = 0
        """The entry that was committed when `seconds` began to count."""
        self._got_stuck = trio.lowlevel.ParkingLot()
        self.seconds = 0.0
        self._blocked_at = -1
        """The commit index at the last look, if there were uncommitted entries."""
        self._blocked_s = 0.0

    @property
    def uncommitted_s(self) -> float:
        """For how long this node has led without a commit although entries wait. Consecutive terms
        add up."""
        return self._blocked_s if self._state.commit_index == self._blocked_at else 0.0

    @property
    def is_stuck(self) -> bool:
        return self.seconds >= self._limit

    @property
    def reason(self) -> str:
        """A sentence for the clients of a node that is stuck."""
        health = self._health
        cause = health.problem or health.wrong_state or "it is behind the leader"
        return f"{self._state.name} cannot apply changes ({cause}); ask another node"

    async def until_stuck(self) -> None:
        while not self.is_stuck:
            await self._got_stuck.park()

    async def run(self) -> None:
        while True:
            await trio.sleep(self._interval)
            self._look()
            self._look_at_commits()
            if self.is_stuck:
                self._got_stuck.unpark_all()

    def _look(self) -> None:
        state, health = self._state, self._health
        if health.problem is not None or health.wrong_state is not None:
            self.seconds += self._interval
        elif self._applier.applied_index >= self._awaited:
            self._awaited = max(state.commit_index, state.leader_commit)
            self.seconds = 0.0
        elif state.leader is not None:
            self.seconds += self._interval

    def _look_at_commits(self) -> None:
        state = self._state
        if state.commit_index != self._blocked_at:
            self._blocked_s = 0.0
        elif state.role is LEADER:
            self._blocked_s += self._interval
        self._blocked_at = state.commit_index if state.log.last_index > state.commit_index else -1

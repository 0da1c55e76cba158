"""`Lag` measures how long this node has been unable to apply what the cluster has committed.

A lagging node may still reach the leader. Its waiters would then keep their places in a lock's
queue without ever learning that it is their turn, and its watchers would receive no events. On a
leader, `Lag` also measures how long no entry has been committed.
"""

from __future__ import annotations

import trio

from raftd.node.applying.applier import Applier
from raftd.node.commit_history import CommitHistory
from raftd.node.core import Core
from raftd.raft.state import LEADER

STUCK_TIMEOUTS = 3.5
"""A node is stuck after this many of the longest election timeouts: about the shortest TTL."""


class Lag:
    """Detects lag whatever its cause: a link that drops large messages stops a node just as a full
    disk does.

    Time in which the process did not run does not count. Neither does time without a leader, unless
    another node is known to be ahead."""

    def __init__(self, core: Core, applier: Applier) -> None:
        self._state = core.state
        self._health = core.health
        self._applier = applier
        self._scheduler = core.scheduler
        shortest, longest = core.settings.raft.election_timeout
        self._interval = shortest / 2
        self._limit = STUCK_TIMEOUTS * longest
        self._awaited = 0
        """The entry that was committed when `seconds` began to count."""
        self._still_behind = trio.lowlevel.ParkingLot()
        self.others_applied = 0
        """The newest entry that another node is known to have applied."""
        self.seconds = 0.0
        """How long this node has been behind; 0 if it is keeping up."""
        self._blocked_at = -1
        """The commit index at the last check, or -1 if there were no uncommitted entries."""
        self._blocked_s = 0.0
        self.commits = CommitHistory(core.state)
        """Recorded at each check, so that it needs no timer of its own."""

    @property
    def uncommitted_s(self) -> float:
        """How long this node has been the leader without committing its pending entries.
        Consecutive terms add up."""
        return self._blocked_s if self._state.commit_index == self._blocked_at else 0.0

    @property
    def is_stuck(self) -> bool:
        return self.seconds >= self._limit

    @property
    def reason(self) -> str:
        """The error message for the clients of a node that is stuck."""
        health = self._health
        cause = health.problem or health.wrong_state or "it is behind the leader"
        return f"{self._state.name} cannot apply changes ({cause}); use another node"

    async def until_behind(self) -> None:
        """Wait for the next check that finds this node behind."""
        await self._still_behind.park()

    def saw_applied(self, index: int) -> None:
        """Note that some node has applied this entry. The voters renew the sessions of a node that
        cannot reach the leader, so that node must learn from them that it is behind."""
        self.others_applied = max(self.others_applied, index)

    async def run(self) -> None:
        while True:
            is_behind = self.seconds or self._applier.applied_index < self._awaited
            if is_behind or self._blocked_at >= 0:
                await trio.sleep(self._interval)  # the next check may count a whole interval
            else:
                await self._scheduler.within(self._interval)
            self._poll()
            self._check_commits()
            self.commits.record(trio.current_time())
            if self.seconds:
                self._still_behind.unpark_all()

    def _poll(self) -> None:
        state, health = self._state, self._health
        if health.problem is not None or health.wrong_state is not None:
            self.seconds += self._interval
        elif self._applier.applied_index >= self._awaited:
            self._awaited = max(state.commit_index, state.leader_commit, self.others_applied)
            self.seconds = 0.0
        elif state.leader is not None or self._applier.applied_index < self.others_applied:
            self.seconds += self._interval

    def _check_commits(self) -> None:
        state = self._state
        if state.commit_index != self._blocked_at:
            self._blocked_s = 0.0
        elif state.role is LEADER:
            self._blocked_s += self._interval
        self._blocked_at = state.commit_index if state.log.last_index > state.commit_index else -1

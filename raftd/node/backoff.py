"""`Backoff` keeps a node away from leadership for a while after it has failed as the leader.

The node abstains from the election that follows, because its longer log could otherwise win it.
Afterwards it campaigns only as a last resort, whatever its priority, as a drained node does. Both
times double with each failure, and both expire, so that the only electable node still wins. A
restart, or a leadership transfer to this node, ends the back-off. Times are multiples of the
longest election timeout.
"""

from __future__ import annotations

import math
from collections import deque

import trio

from raftd.node.algorithm import Algorithm

FIRST = 30
"""The length of the first back-off."""
MAX_DOUBLINGS = 5
MEMORY = 4
"""Failures are forgotten after this many times the length of the last back-off."""
MAX_ABSTENTION = 9
LOSSES, LOSSES_WINDOW = 3, 60
"""Losing leadership to another node unintentionally, this many times within this time, also counts
as a failure."""


class Backoff:
    """The back-off state of this node. `timeout` is the longest election timeout, in seconds."""

    def __init__(self, raft: Algorithm, timeout: float) -> None:
        self._raft = raft
        self._timeout = timeout
        self._failures = 0
        self._forgotten_at = -math.inf
        self._losses: deque[float] = deque(maxlen=LOSSES)
        self._has_lost = False
        """Whether this node has lost leadership unintentionally, and knows no new leader yet."""
        self.until = -math.inf
        """When the back-off expires, in trio's seconds."""
        self.cause = ""
        """Why the last back-off began, as a clause that begins with "it" or "its"."""

    @property
    def is_active(self) -> bool:
        return trio.current_time() < self.until

    @property
    def failures(self) -> int:
        """The number of recent failures during a back-off, and 0 at other times."""
        return self._failures if self.is_active else 0

    def begin(self, cause: str) -> None:
        """Begin a back-off, and abstain from the election that follows."""
        self._count_failure(cause)
        self._raft.abstain(min(1 + 2**self._failures, MAX_ABSTENTION) * self._timeout)

    def _count_failure(self, cause: str) -> None:
        now = trio.current_time()
        doublings = min(self._failures, MAX_DOUBLINGS) if now < self._forgotten_at else 0
        length = FIRST * self._timeout * 2**doublings
        self._failures, self.cause = doublings + 1, cause
        self.until, self._forgotten_at = now + length, now + length * (1 + MEMORY)
        self._losses.clear()

    def end(self) -> None:
        """End the back-off early. The next one is still twice as long."""
        self.until = -math.inf

    def lost_leadership(self) -> None:
        """Record an unintended loss of leadership. A leader whose connections keep breaking may
        never stay the leader for long enough to detect that it is degraded."""
        self._has_lost = True

    def leader_elected(self, *, is_other: bool) -> None:
        """Count the last loss of leadership if another node has taken over. If this node is elected
        again, no other node did better, as in an outage of the whole network."""
        has_lost, self._has_lost = self._has_lost, False
        if not (has_lost and is_other):
            return
        now = trio.current_time()
        self._losses.append(now)
        period = now - self._losses[0]
        if self.until <= now < self._forgotten_at:
            self._count_failure("it lost leadership again soon after an earlier failure")
        elif len(self._losses) == LOSSES and period <= LOSSES_WINDOW * self._timeout:
            self._count_failure(f"it lost leadership {LOSSES} times in {period:.0f} s")

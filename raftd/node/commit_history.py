"""`CommitHistory.due_index` returns what the cluster had committed five seconds ago.

Followers keep this history too, so a new leader has it from the start. It uses only the node's
monotonic clock. raftd.node.admin.spares compares each voter's log with the result.
"""

from __future__ import annotations

from collections import deque
from typing import NamedTuple

from raftd.raft.state import LEADER
from raftd.raft.view import View

MAX_LAG_S = 5.0
"""A voter has caught up if it has saved what was committed this long ago."""


class Sample(NamedTuple):
    time: float
    commit_index: int


class CommitHistory:
    """Call `record` after each election, and at least twice in the shortest election timeout."""

    def __init__(self, state: View) -> None:
        self._state = state
        # Even with very long timeouts, the window must contain two samples.
        self._window_s = max(MAX_LAG_S, state.settings.election_timeout[0])
        self._samples: deque[Sample] = deque()

    def record(self, now: float) -> None:
        while self._samples and self._samples[0].time < now - self._window_s:
            self._samples.popleft()
        commit_index = self._cluster_commit_index(now)
        if commit_index is not None:
            self._samples.append(Sample(now, commit_index))

    def due_index(self, now: float) -> int | None:
        """Return the index that each voter should have saved by now, or None if it is unknown.

        If this node was down or had no leader five seconds ago, the result is the first commit
        index that it has seen since. A gap in the history therefore never hides a lag."""
        for sample in self._samples:
            if sample.time >= now - self._window_s:
                return sample.commit_index
        return self._cluster_commit_index(now)

    def _cluster_commit_index(self, now: float) -> int | None:
        state = self._state
        if state.role is LEADER:
            # Any entry that a new leader has inherited may have been committed long ago.
            return max(state.commit_index, state.term_start_index - 1)
        leader_has_committed = state.log.term(state.commit_index) == state.current_term
        if state.has_leader(now) and leader_has_committed:
            return max(state.commit_index, state.leader_commit)
        return None

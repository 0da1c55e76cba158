"""`give` and `follow`: a follower detects a commit itself if it and the leader are a majority.

The leader promises: "I have saved my log up to this index, and with you that is a majority." What
the follower has saved of that is then on a majority's disks. If it is of the leader's term, it is
committed (paper 5.4.2), one round trip before the leader could say so.

The follower may then answer clients before the leader knows of the commit. A read must therefore
determine the outcome of each open promise: see `is_accounted_for`. The paper has none of this.
tests/simulation/model/promises.pml checks these rules.
"""

from __future__ import annotations

from raftd.raft import pacing, quorum
from raftd.raft.progress import REPLICATE, Progress
from raftd.raft.state import PendingRead, State

# ---- the leader


def may_give(state: State, peer: str) -> bool:
    """Return whether `peer` and the leader are a majority that may use promises. They are not
    during a membership change, or if `peer` is a learner, or with four or more voters."""
    index, members = state.configurations[-1]
    if peer not in state.progress:
        return False
    if index > state.commit_index or members.is_joint:
        return False
    return peer in members.voters and quorum.has_majority(members, {state.name, peer}.__contains__)


def expect(state: State, peer: str) -> bool:
    """Prefer a follower that waits for the newest entries, if it can get a promise and keeps up."""
    if not may_give(state, peer):
        return False
    progress = state.progress[peer]
    is_far_behind = state.commit_index - progress.match_index > pacing.MAX_HELD_ENTRIES
    if progress.mode is not REPLICATE or progress.paused or is_far_behind:
        return False
    progress.awaited = state.log.last_index
    state.pacing.for_entries = (peer,)
    return True


def give(state: State, peer: str, index: int) -> bool:
    """Promise `peer` that `index` is committed once it has saved it. Return False if refused."""
    if index > state.persisted_index or not may_give(state, peer):
        return False
    progress = state.progress[peer]
    progress.promised = max(progress.promised, index)
    state.promised_index = max(state.promised_index, index)
    return True


def take_report(progress: Progress, saved_index: int) -> None:
    """Record how much a follower reports as saved. Its acknowledgement may be late, or lost."""
    kept = min(saved_index, progress.promised)
    if kept > progress.match_index:
        progress.matched(kept)


def is_accounted_for(state: State, read: PendingRead) -> bool:
    """Return whether the leader knows of all that followers had committed when `read` began.

    Each promise must be committed here, or its holder must have reported since then. An earlier
    report is not enough: the holder may have saved and committed more after it."""
    for peer, progress in state.progress.items():
        is_open = min(progress.promised, read.promised) > state.commit_index
        if is_open and peer != read.witness and progress.reported_id < read.required_id:
            return False
    return True


def committed(state: State) -> int:
    """Return the last entry that any server is known to have been able to commit. During a
    membership change, the leader's own commit index can be lower."""
    kept = [min(each.promised, each.match_index) for each in state.progress.values()]
    return max([state.commit_index, *kept])


# ---- the follower


def hear(state: State, term: int, index: int) -> None:
    state.promise = max(state.promise, (term, index))


def follow(state: State) -> None:
    """Commit what is both promised and saved. An entry of the promise's term shows that both logs
    agree up to it. In a later term, this server may have voted without it."""
    term, promised = state.promise
    index = min(promised, state.persisted_index)
    if index > state.commit_index and term == state.current_term == state.log.term(index):
        state.commit_index = index
        state.detail("sees %d committed in term %d", index, term)


def report(state: State) -> int:
    """Return the highest index that this server can have committed by promises of its term. Its
    commit index cannot be used, because a restart lowers that."""
    saved = state.persisted_index
    return saved if state.log.term(saved) == state.current_term else 0

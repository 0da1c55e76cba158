"""`may_send_entries` and `may_send`: decide which followers a leader sends to immediately.

Because a commit or a read needs only a majority, a busy leader prefers the followers that formed
the last majority, and sends to the others once in each `batch_pause`. If one of those then responds
first, it becomes preferred. As a result, a frozen follower causes a delay of only one pause, and an
idle leader sends to all followers immediately. This only delays messages, as any network may: no
safety depends on it.
"""

from __future__ import annotations

from collections.abc import Callable

from raftd.raft import quorum
from raftd.raft.progress import REPLICATE, Progress
from raftd.raft.state import State

MAX_HELD_ENTRIES = 256
MAX_HELD_BYTES = 256 << 10
HURRY = 1.0
"""Seconds for which a follower with waiting clients gets entries and commits immediately."""


def prefer(
    state: State, before: tuple[str, ...], has_answered: Callable[[Progress], bool]
) -> tuple[str, ...]:
    """Return the followers that are preferred from now on, after a majority has responded."""
    voters, progress = state.configuration.voters, state.progress
    peers = dict.fromkeys(before + voters)
    found = [p for p in peers if p in progress and p in voters and has_answered(progress[p])]
    return tuple(found[: quorum.size(voters) - (state.name in voters)])


def may_send_entries(state: State, now: float, peer: str, progress: Progress) -> bool:
    if peer in state.pacing.for_entries or now < progress.hurried_until:
        return True
    if progress.next_index <= progress.awaited:
        return True
    log, sent = state.log, progress.next_index - 1
    return (
        progress.mode is not REPLICATE
        or log.last_index - sent >= MAX_HELD_ENTRIES
        or progress.next_index < log.tail_first_index
        or log.bytes_above(sent) >= min(MAX_HELD_BYTES, state.settings.tail_bytes)
        or may_send(state, now, state.pacing.for_entries, progress.entries_sent)
    )


def may_send(state: State, now: float, preferred: tuple[str, ...], last: float) -> bool:
    """Return whether a follower that is not `preferred`, and was last sent to at `last`, is due
    again. If it is not, set the deadline at which the leader wakes up for it."""
    due = last + (state.settings.batch_pause or 0.0)
    if now >= due or not preferred or _is_changing(state):
        return True
    state.pacing.deadline = min(state.pacing.deadline, due)
    return False


def _is_changing(state: State) -> bool:
    """Return whether leadership or membership is changing. A stopping leader transfers too."""
    index, members = state.configurations[-1]
    is_settled = index <= state.commit_index and not (members.is_joint or members.promotions)
    return state.transfer is not None or not is_settled

"""`notify_followers`: notifies followers of a commit when no further entry does.

A follower's watchers and locks see a change only when it knows that the entry is committed. The
next AppendEntries tells it, but in a quiet cluster that is the next heartbeat. To avoid this delay,
the leader sends an AppendEntries immediately. While writes follow each other closely, it first
waits a moment for the next write, unless the follower's clients are waiting. Such a follower gets a
promise instead, if possible.
"""

from __future__ import annotations

from raftd.raft import promises
from raftd.raft.append_entries import send_heartbeat
from raftd.raft.progress import Progress
from raftd.raft.state import State


def notify_followers(state: State, now: float) -> None:
    """Send the heartbeats that announce new commits. Call this before each update of a leader."""
    notice, pause = state.pacing, state.settings.batch_pause
    if pause is None:
        return
    for peer, progress in state.progress.items():
        if now < progress.hurried_until and _needs_notice(state, peer, progress):
            send_heartbeat(state, now, peer, progress)
    if state.commit_index < state.log.last_index:
        if notice.committed_at is not None:
            notice.pause = pause if now - notice.committed_at < pause else 0.0
            notice.committed_at = None
        return
    if notice.committed_at is None:
        notice.committed_at = now
    due = notice.committed_at + notice.pause
    for peer, progress in state.progress.items():
        if _known_commit(progress) < state.commit_index <= progress.match_index:
            if now >= due:
                send_heartbeat(state, now, peer, progress)
            else:
                notice.deadline = min(notice.deadline, due)


def _needs_notice(state: State, peer: str, progress: Progress) -> bool:
    """Return whether a heartbeat would let the follower commit more. May give it a promise."""
    told = _known_commit(progress)
    sent_and_saved = min(progress.next_index - 1, state.persisted_index)
    is_open = sent_and_saved > max(told, state.commit_index)
    if is_open and progress.answers and promises.give(state, peer, sent_and_saved):
        return True
    return told < min(state.commit_index, progress.match_index)


def _known_commit(progress: Progress) -> int:
    return max(progress.sent_commit, progress.promised)

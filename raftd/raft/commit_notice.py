"""Tells followers of a commit when no further entry does: `tell_followers`.

A follower's watchers and locks see a change only when it knows that the entry is committed. The
next AppendEntries says so, but in a quiet cluster that is the next heartbeat. So the leader sends
one at once. While writes follow each other closely, it first waits a moment for the next one,
unless the follower's clients are waiting.
"""

from __future__ import annotations

from raftd.raft.append_entries import send_heartbeat
from raftd.raft.state import State


def tell_followers(state: State, now: float) -> None:
    """Call this before each update of a leader."""
    notice, pause = state.pacing, state.settings.batch_pause
    if pause is None:
        return
    for peer, progress in state.progress.items():
        is_hurried = now < progress.hurried_until
        if is_hurried and progress.told_commit < min(state.commit_index, progress.match_index):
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
        if progress.told_commit < state.commit_index <= progress.match_index:
            if now >= due:
                send_heartbeat(state, now, peer, progress)
            else:
                notice.deadline = min(notice.deadline, due)

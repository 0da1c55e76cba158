"""Deadlines: for elections, heartbeats, the leader's quorum, and a leadership transfer."""

from __future__ import annotations

from raftd.raft import append_entries, request_vote
from raftd.raft.roles import become_follower
from raftd.raft.state import LEADER, Role, State


def next_deadline(state: State) -> float:
    if state.role is Role.PRE_CANDIDATE:
        return min(state.election_deadline, state.repeat_deadline)
    if state.role is not LEADER:
        return state.election_deadline
    deadline = min(state.heartbeat_deadline, state.quorum_deadline, state.pacing.deadline)
    return deadline if state.transfer is None else min(deadline, state.transfer.deadline)


def timed_out(state: State, now: float) -> None:
    if state.role is LEADER:
        _tick_leader(state, now)
    elif now >= state.election_deadline:
        if now < state.abstains_until:
            state.election_deadline = state.abstains_until
        elif state.may_campaign:
            request_vote.start_pre_election(state, now)
        else:
            state.reset_election_deadline(now)
    elif state.role is Role.PRE_CANDIDATE and now >= state.repeat_deadline:
        request_vote.repeat_pre_votes(state)


def _tick_leader(state: State, now: float) -> None:
    if now >= state.heartbeat_deadline:
        state.heartbeat_deadline = now + state.settings.heartbeat_interval
        for progress in state.progress.values():
            progress.paused = False
        append_entries.send_heartbeats(state, now)
    transfer = state.transfer
    if transfer is not None and now >= transfer.deadline:
        state.transfer = None
        state.note(f"timed out transferring leadership to {transfer.target}", "warning")
        if transfer.resign:
            become_follower(state, now, state.current_term, None)
            return
    if now >= state.quorum_deadline:
        state.quorum_deadline = now + state.settings.election_timeout[0] / 2
        if not append_entries.has_quorum(state, now):
            text = f"has lost its quorum in term {state.current_term}"
            state.note(text, "warning", event="quorum-lost")
            become_follower(state, now, state.current_term, None)

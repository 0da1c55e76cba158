"""`become_follower`: a server learns of a newer term, or of the leader of its own term."""

from __future__ import annotations

import math

from raftd.raft.state import Role, State
from raftd.raft.update import ReadReady


def become_follower(state: State, now: float, term: int, leader: str | None) -> None:
    """Figure 2, all servers: "if RPC request or response contains term T > current_term: set
    current_term = T, convert to follower". Within a term, a server never forgets its vote."""
    assert term >= state.current_term, "terms never go back"
    if term > state.current_term:
        state.current_term = term
        state.voted_for = None
    if state.role is Role.LEADER:
        _stop_leading(state)
    if state.role is not Role.FOLLOWER:
        state.note(f"became follower in term {term}", "info")
    if leader is not None and leader != state.leader:
        text = f"follows leader {leader} in term {term}"
        state.note(text, "info", event="leader-changed", peer=leader)
        state.abstains_until = -math.inf
    state.role = Role.FOLLOWER
    state.leader = leader
    state.votes = {}
    state.reset_election_deadline(now)


def _stop_leading(state: State) -> None:
    """Fail the waiting reads and end a transfer: both belong to this leadership."""
    state.reads_ready += [ReadReady(read.ticket, None) for read in state.reads]
    state.reads = []
    state.transfer = None
    state.progress = {}
    state.heartbeat_deadline = math.inf
    state.quorum_deadline = math.inf
    state.last_leader_contact = -math.inf

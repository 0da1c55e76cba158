"""TimeoutNow: a leader transfers its leadership (thesis 3.10)."""

from __future__ import annotations

from raftd.raft import request_vote
from raftd.raft.messages import TimeoutNowRequest, TimeoutNowResponse
from raftd.raft.roles import become_follower
from raftd.raft.state import Role, State


def continue_transfer(state: State) -> None:
    """Once the target has all entries, ask it to start an election."""
    transfer = state.transfer
    if transfer is None or transfer.sent:
        return
    progress = state.progress.get(transfer.target)
    if progress is not None and progress.match_index == state.log.last_index:
        transfer.sent = True
        request = TimeoutNowRequest(state.current_term, state.new_request_id())
        state.send(transfer.target, request)


def handle_request(state: State, now: float, sender: str, request: TimeoutNowRequest) -> None:
    """Start an election without waiting for the election timeout."""
    if request.term > state.current_term:
        become_follower(state, now, request.term, None)
    stands = (
        request.term == state.current_term
        and state.role is Role.FOLLOWER
        and state.leader in {None, sender}
        and state.may_campaign
    )
    state.respond(sender, TimeoutNowResponse(state.current_term, request.request_id))
    if stands:
        state.note(f"is campaigning: {sender} is transferring leadership to it", "info")
        request_vote.start_election(state, now, transfer=True)
    else:
        state.detail("ignores the request of %s to campaign in term %d", sender, request.term)


def handle_response(state: State, now: float, response: TimeoutNowResponse) -> None:
    if response.term > state.current_term:
        become_follower(state, now, response.term, None)

"""Mutations of elections, terms, reads and transfers."""

from __future__ import annotations

import math
from typing import Any

from raftd.raft import (
    append_entries,
    quorum,
    raft,
    read_index,
    request_vote,
    roles,
)
from raftd.raft.messages import RequestVoteResponse
from raftd.raft.persistent import HardState
from raftd.raft.progress import Progress
from raftd.raft.state import NO_ROUND, PendingRead, Role, State, Transfer
from raftd.raft.update import ReadReady
from tests.simulation.mutations import mutation
from tests.simulation.simulator.patches import Patches
from tests.simulation.stories import node as stories


@mutation("the term is saved, the vote is not")
def vote_not_saved(patches: Patches) -> None:
    patches.set(State, "hard_state", property(lambda self: HardState(self.current_term, None)))


@mutation("a node that starts again has forgotten whom it voted for")
def double_vote_after_restart(patches: Patches) -> None:
    def init(self: State, *args: Any) -> None:
        original(self, *args)
        self.voted_for = None

    original = patches.set(State, "__init__", init)


@mutation("a vote in the same term is given to whoever asks", "elections")
def second_vote_in_a_term(patches: Patches) -> None:
    patches.set(request_vote, "_may_vote_for", lambda state, sender, request: True)


@mutation("a vote is given without looking at the candidate's log (5.4.1)", "elections")
def up_to_date_check_ignored(patches: Patches) -> None:
    patches.set(request_vote, "_is_up_to_date", lambda state, request: True)


@mutation(
    "the longer log wins, whatever its last term (5.4.1)", story=stories.longer_log_of_an_older_term
)
def only_length_is_up_to_date(patches: Patches) -> None:
    patches.set(
        request_vote,
        "_is_up_to_date",
        lambda state, request: request.last_log_index >= state.log.last_index,
    )


@mutation("a candidate asks for votes before its own is on disk")
def asks_before_own_vote_is_saved(patches: Patches) -> None:
    patches.set(State, "send_after_save", State.send)


@mutation("a refusal counts as a vote", "elections")
def refusal_counts_as_vote(patches: Patches) -> None:
    def handle(state: State, now: float, sender: str, response: RequestVoteResponse) -> None:
        if response.term == state.current_term and not response.pre_vote:
            response = RequestVoteResponse(response.term, True, response.request_id)
        original(state, now, sender, response)

    original = patches.set(request_vote, "handle_response", handle)


@mutation("votes of an earlier term count", story=stories.vote_arrives_in_the_next_term)
def vote_of_an_older_term_counts(patches: Patches) -> None:
    def handle(state: State, now: float, sender: str, response: RequestVoteResponse) -> None:
        if (
            state.role is Role.CANDIDATE
            and response.vote_granted
            and not response.pre_vote
            and response.term < state.current_term
        ):
            response = RequestVoteResponse(
                state.current_term, True, response.request_id, pre_vote=False
            )
        original(state, now, sender, response)

    original = patches.set(request_vote, "handle_response", handle)


@mutation("a pre-vote counts as a vote")
def pre_vote_counts_as_vote(patches: Patches) -> None:
    def handle(state: State, now: float, sender: str, response: RequestVoteResponse) -> None:
        if state.role is Role.CANDIDATE and response.pre_vote and response.vote_granted:
            response = RequestVoteResponse(response.term, True, response.request_id)
        original(state, now, sender, response)

    original = patches.set(request_vote, "handle_response", handle)


@mutation("half of the voters are a majority")
def majority_off_by_one(patches: Patches) -> None:
    patches.set(quorum, "size", lambda voters: max(1, len(voters) // 2))


@mutation("a newer term in a message is not adopted")
def term_not_adopted(patches: Patches) -> None:
    def become_follower(state: State, now: float, term: int, leader: str | None) -> None:
        roles.become_follower(state, now, state.current_term, leader)

    patches.set(append_entries, "become_follower", become_follower)


@mutation("a leader of an older term is followed", "elections")
def older_leader_is_followed(patches: Patches) -> None:
    def handle(state: State, now: float, sender: str, request: Any) -> None:
        if request.term < state.current_term and state.role is Role.FOLLOWER:
            append_entries._take(state, sender, request)
        original(state, now, sender, request)

    original = patches.set(append_entries, "handle_request", handle)


@mutation("a leader that has lost its quorum, or hears of a newer term, goes on")
def leader_does_not_step_down(patches: Patches) -> None:
    def become_follower(state: State, now: float, term: int, leader: str | None) -> None:
        role = state.role
        progress = state.progress
        roles.become_follower(state, now, term, leader)
        if role is Role.LEADER:
            state.role, state.progress = role, progress

    patches.set(append_entries, "become_follower", become_follower)


@mutation("a read does not wait for the no-op of the leader's term (thesis 6.4)")
def no_no_op_before_read_index(patches: Patches) -> None:
    def ask(state: State, ticket: int, *_: object) -> None:
        state.reads.append(PendingRead(ticket, state.commit_index))

    patches.set(read_index, "ask", ask)


@mutation("a read is answered without asking a majority", "old leader")
def stale_read_after_partition(patches: Patches) -> None:
    patches.set(read_index, "_acknowledged", lambda state, read: True)


@mutation("an answer to a request sent before the read confirms it", "old leader")
def read_confirmed_by_old_answers(patches: Patches) -> None:
    def send_round(state: State, now: float) -> None:
        original(state, now)
        for read in state.reads:
            if read.required_id != NO_ROUND:
                read.required_id = max(1, read.required_id - 20 * len(state.progress))

    original = patches.set(read_index, "send_round", send_round)


@mutation("a read takes the index before the one that is committed")
def read_index_one_too_low(patches: Patches) -> None:
    def confirm(state: State) -> None:
        original(state)
        state.reads_ready = [
            ReadReady(read.ticket, None if read.index is None else read.index - 1)
            for read in state.reads_ready
        ]

    original = patches.set(read_index, "confirm", confirm)


@mutation("any member that has ever answered confirms a read", "partitions")
def lease_never_ends(patches: Patches) -> None:
    def acknowledged(state: State, read: PendingRead) -> bool:
        def agrees(name: str) -> bool:
            progress: Progress | None = state.progress.get(name)
            return name == state.name or (progress is not None and progress.acknowledged_id > 0)

        return quorum.has_majority(state.configuration, agrees)

    patches.set(read_index, "_acknowledged", acknowledged)


@mutation("a transfer that comes to nothing is never given up", story=stories.transfer_to_nobody)
def transfer_flag_never_cleared(patches: Patches) -> None:
    def transfer(target: str, deadline: float, *, resign: bool) -> Transfer:
        return Transfer(target, math.inf, resign=resign)

    patches.set(raft, "Transfer", transfer)

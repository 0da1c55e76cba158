"""RequestVote: elections, and the pre-votes before them (paper 5.2, 5.4; thesis 4.2.3, 9.6)."""

from __future__ import annotations

import math
from collections.abc import Iterable

from raftd.raft import append_entries, quorum
from raftd.raft.messages import RequestVoteRequest, RequestVoteResponse
from raftd.raft.roles import become_follower
from raftd.raft.state import Role, State

EXIT_DELAY = (0.1, 0.5)
"""The range of the delay between a leader's exit and the pre-votes, in heartbeat intervals. It lets
the other voters notice the exit too, and makes it unlikely that two of them campaign together."""


def start_pre_election(state: State, now: float) -> None:
    """Ask whether this server could win an election, without raising any term (thesis 9.6)."""
    state.role = Role.PRE_CANDIDATE
    state.leader = None
    state.reset_election_deadline(now)
    state.votes = {state.name: True}
    state.missed_voters = set()
    state.repeat_deadline = math.inf
    state.detail("asks for pre-votes for term %d", state.current_term + 1)
    _ask(state, state.peers, state.current_term + 1, pre_vote=True, transfer=False)
    _count(state, now)


def peer_exited(state: State, now: float, peer: str) -> None:
    """Forget the leader and campaign soon, if the leader's process seems to have exited.

    The hint may be wrong. In that case, the voters that still hear the leader refuse their
    pre-votes, and the leader's next request restores the usual election timeout. A reluctant server
    keeps its timeout, and forgets the leader only so that it can vote."""
    if state.role is not Role.FOLLOWER or state.leader != peer:
        return
    state.note(f"has lost its leader: {peer} refuses connections", "info")
    state.leader = None
    state.leader_exited_at = now
    if not state.is_reluctant:
        delay = state.settings.heartbeat_interval * state.random.uniform(*EXIT_DELAY)
        state.election_deadline = min(state.election_deadline, now + delay)


def unanswered(state: State, now: float, peer: str) -> None:
    """Plan to repeat a pre-vote request that has failed (paper 5.1: "servers retry RPCs").

    Otherwise, a network outage would last up to an election timeout longer. A reluctant server
    does not repeat its requests, so that the willing voters stay ahead of it."""
    if state.role is not Role.PRE_CANDIDATE or state.is_reluctant or now < state.abstains_until:
        return
    state.missed_voters.add(peer)
    state.repeat_deadline = min(state.repeat_deadline, now + state.settings.heartbeat_interval)


def repeat_pre_votes(state: State) -> None:
    """Ask the voters whose request has failed again, unless they have responded since."""
    undecided = state.missed_voters - state.votes.keys()
    missed = [peer for peer in state.peers if peer in undecided]
    state.missed_voters = set()
    state.repeat_deadline = math.inf
    _ask(state, missed, state.current_term + 1, pre_vote=True, transfer=False)


def start_election(state: State, now: float, *, transfer: bool = False) -> None:
    """Paper 5.2: "a follower increments its current term and transitions to candidate state. It
    then votes for itself". Its own vote counts when it is saved (see `own_vote_saved`)."""
    state.role = Role.CANDIDATE
    state.leader = None
    state.current_term += 1
    state.voted_for = state.name
    state.reset_election_deadline(now)
    state.votes = {}
    state.note(f"became candidate in term {state.current_term}", "info")
    _ask(state, state.peers, state.current_term, pre_vote=False, transfer=transfer)


def own_vote_saved(state: State, now: float) -> None:
    """Count the candidate's own vote, which is now saved."""
    state.votes[state.name] = True
    _count(state, now)


def handle_request(state: State, now: float, sender: str, request: RequestVoteRequest) -> None:
    if request.term < state.current_term or _hears_a_leader(state, now, sender, request):
        _answer(state, sender, request, granted=False)
        return
    if request.term > state.current_term and not request.pre_vote:
        become_follower(state, now, request.term, None)
    granted = _may_vote_for(state, sender, request) and _is_up_to_date(state, request)
    if granted and not request.pre_vote:
        state.voted_for = sender
        state.reset_election_deadline(now)
    elif granted:
        _yield_to_rival(state, now, sender, request)
    elif state.is_reluctant and not _is_up_to_date(state, request):
        _campaign_as_fallback(state, now)
    _answer(state, sender, request, granted=granted)


def _yield_to_rival(state: State, now: float, rival: str, request: RequestVoteRequest) -> None:
    """Yield to a rival, because two servers that pass their pre-votes together split the vote.

    A follower that has granted a pre-vote waits a moment. Of two pre-candidates, the one that ranks
    second by log and name stops. The rival may be unable to win, so this never refuses a vote, and
    happens only once in a term."""
    if state.yielded_term == state.current_term:
        return
    has_longer_log = request.last_log_index != state.log.last_index
    moment_ends = now + state.settings.heartbeat_interval
    if state.role is Role.PRE_CANDIDATE and (has_longer_log or rival < state.name):
        state.detail("lets %s go first in term %d", rival, request.term)
        state.role, state.votes = Role.FOLLOWER, {}
        state.yielded_term = state.current_term
    elif state.role is Role.FOLLOWER and state.election_deadline < moment_ends:
        state.election_deadline = moment_ends
        state.yielded_term = state.current_term


def _campaign_as_fallback(state: State, now: float) -> None:
    """Make a reluctant server campaign as soon as the timers of all willing voters have expired.
    It has refused a candidate whose log is shorter, so it may be needed."""
    all_ended = max(now, state.last_leader_contact + state.settings.election_timeout[1])
    soon = all_ended + state.settings.heartbeat_interval
    state.election_deadline = min(state.election_deadline, soon)


def handle_response(state: State, now: float, sender: str, response: RequestVoteResponse) -> None:
    granted_pre_vote = response.pre_vote and response.vote_granted
    if response.term > state.current_term and not granted_pre_vote:
        become_follower(state, now, response.term, None)
        return
    expected = state.current_term + 1 if granted_pre_vote else state.current_term
    asking = Role.PRE_CANDIDATE if response.pre_vote else Role.CANDIDATE
    if response.term != expected or state.role is not asking:
        return
    is_early = now - state.leader_exited_at < state.settings.election_timeout[0]
    if response.pre_vote and not response.vote_granted and is_early:
        unanswered(state, now, sender)  # The voter may not have noticed the leader's exit yet.
        return
    state.votes.setdefault(sender, response.vote_granted)
    _count(state, now)


def _ask(state: State, peers: Iterable[str], term: int, *, pre_vote: bool, transfer: bool) -> None:
    for peer in peers:
        if not state.configuration.is_voter(peer):
            continue
        request = RequestVoteRequest(
            term,
            state.log.last_index,
            state.log.last_term,
            state.new_request_id(),
            pre_vote,
            transfer,
        )
        state.send_after_save(peer, request)


def _hears_a_leader(state: State, now: float, sender: str, request: RequestVoteRequest) -> bool:
    """Thesis 4.2.3: "if a server receives a RequestVote request within the minimum election timeout
    of hearing from a current leader, it does not update its term or grant its vote". This does not
    apply if the leader has asked for the election, or is itself the candidate."""
    if request.leadership_transfer or sender == state.leader:
        return False
    if state.role is Role.LEADER:
        return request.pre_vote or append_entries.has_quorum(state, now)
    return state.has_leader(now)


def _may_vote_for(state: State, sender: str, request: RequestVoteRequest) -> bool:
    if request.pre_vote:
        return request.term > state.current_term
    return state.voted_for == sender or (state.voted_for is None and state.leader is None)


def _is_up_to_date(state: State, request: RequestVoteRequest) -> bool:
    """Paper 5.4.1: the log with the later last term wins; with equal terms, the longer log."""
    asked = (request.last_log_term, request.last_log_index)
    return asked >= (state.log.last_term, state.log.last_index)


def _answer(state: State, sender: str, request: RequestVoteRequest, *, granted: bool) -> None:
    kind = "pre-vote" if request.pre_vote else "vote"
    verb = "grants" if granted else "refuses"
    state.detail("%s %s its %s for term %d", verb, sender, kind, request.term)
    term = request.term if granted else state.current_term
    response = RequestVoteResponse(term, granted, request.request_id, request.pre_vote)
    state.respond(sender, response)


def _count(state: State, now: float) -> None:
    configuration = state.configuration
    if quorum.has_majority(configuration, lambda name: state.votes.get(name, False)):
        if state.role is Role.PRE_CANDIDATE:
            start_election(state, now)
        else:
            append_entries.start_leading(state, now)
        return
    refused = {name for name, granted in state.votes.items() if not granted}
    if not quorum.can_still_win(configuration, refused):
        state.detail(
            "cannot win term %d any more: refused by %s", state.current_term, _list(refused)
        )
        become_follower(state, now, state.current_term, None)


def _list(names: set[str]) -> str:
    return ", ".join(sorted(names))

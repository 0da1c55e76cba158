"""RequestVote with pre-vote: thesis 4.2.3 and 9.6, and faults of other systems."""

from __future__ import annotations

from itertools import permutations
from random import Random

import pytest

from raftd.raft.configuration import Configuration
from raftd.raft.messages import RequestVoteRequest, RequestVoteResponse
from raftd.raft.persistent import HardState
from raftd.raft.state import Role
from tests.raftd.raft import rpcs
from tests.raftd.raft.lone import FIVE, THREE, answer, in_role, is_pre_vote
from tests.raftd.raft.network import Network


def granted(network: Network, request: RequestVoteRequest, sender: str = "n2") -> bool:
    message = answer(network, request, sender)
    assert isinstance(message, RequestVoteResponse)
    return message.vote_granted


# ---- pre-vote


def test_a_pre_vote_raises_no_term() -> None:
    """Thesis 9.6: "in the Pre-Vote algorithm, a candidate only increments its term if it first
    learns from a majority of the cluster that they would be willing to grant the candidate their
    votes"."""
    network = Network(FIVE)
    for _ in range(10):
        network.tick("n1")
        network.deliver_all(only=lambda packet: packet.to in {"n1", "n2"})
        network.lose_all()
    assert network["n1"].state.current_term == 0
    assert network["n1"].durable.hard_state == HardState()
    network.tick("n1")
    network.deliver_all()
    assert network["n1"].state.current_term == 1


def test_several_candidates_can_get_a_pre_vote_and_nothing_is_saved() -> None:
    """Thesis 9.6: it only asks. Several candidates may get a yes, and nothing is saved."""
    network = Network(FIVE)
    for sender in FIVE[1:]:
        assert granted(network, rpcs.vote(1, pre_vote=True), sender)
    assert network["n1"].state.hard_state == HardState()
    assert not any(update.needs_save for update in network["n1"].updates)


def test_a_pre_vote_for_a_term_that_has_begun_is_refused() -> None:
    """Thesis 9.6: certainly nobody would vote in that term any more. The response contains the
    term, so that the candidate asks for a later one."""
    network = in_role(Role.FOLLOWER, log=[3])
    for term in (2, 3):
        message = answer(network, rpcs.vote(term, 9, 9, pre_vote=True))
        assert message == RequestVoteResponse(3, False, message.request_id, pre_vote=True)
    assert granted(network, rpcs.vote(4, 9, 9, pre_vote=True))


def test_a_pre_vote_restarts_no_election_timeout() -> None:
    network = Network(THREE)
    deadline = network["n1"].deadline
    network.sleep(0.5)
    assert granted(network, rpcs.vote(1, pre_vote=True))
    assert network["n1"].deadline == deadline


@pytest.mark.parametrize(
    ("silence", "grants"), [(0.0, False), (0.99, False), (1.0, True), (5.0, True)]
)
@pytest.mark.parametrize("pre_vote", [True, False])
def test_votes_are_refused_while_a_leader_is_heard(
    silence: float, grants: bool, pre_vote: bool
) -> None:
    """Thesis 4.2.3: "if a server receives a RequestVote request within the minimum election timeout
    of hearing from a current leader, it does not update its term or grant its vote"; 9.6: "the
    voters have not received heartbeats from a valid leader for at least a baseline election
    timeout"."""
    network = Network(THREE)
    network.inject("n3", "n1", rpcs.append(1))
    network.sleep(silence)
    assert granted(network, rpcs.vote(2, 5, 5, pre_vote=pre_vote)) is grants
    assert network["n1"].state.current_term == (2 if grants and not pre_vote else 1)


def test_a_leader_with_a_quorum_refuses_votes_and_keeps_leading() -> None:
    """Thesis 4.2.3: a leader counts as hearing a leader while it hears its followers (6.2)."""
    network = Network(THREE)
    network.elect("n1")
    assert not granted(network, rpcs.vote(9, 9, 9), "n3")
    assert not granted(network, rpcs.vote(9, 9, 9, pre_vote=True), "n3")
    assert network.leaders == ["n1"]
    network.sleep(1.5)
    assert not granted(network, rpcs.vote(9, 9, 9, pre_vote=True), "n3")
    assert granted(network, rpcs.vote(9, 9, 9), "n3")
    assert network.leaders == []


def test_a_vote_for_a_transfer_is_given_at_once() -> None:
    """Thesis 4.2.3 and 3.10: the leadership transfer is the exception; the request says so with "a
    special flag ... I have permission to disrupt the leader - it told me to!"."""
    network = Network(THREE)
    network.elect("n1")
    network.heartbeat("n1")
    message = rpcs.vote(2, 1, 1, transfer=True)
    network.inject("n3", "n2", message)
    assert network["n2"].durable.hard_state == HardState(2, "n3")


def test_followers_vote_for_their_restarted_leader_without_waiting() -> None:
    """pitfall 22: the leader was restarted and is the best candidate. Its followers accept it."""
    network = Network(THREE)
    network.elect("n1")
    network.propose("n1", b"x")
    network.deliver_all()
    network.restart("n1")
    network["n1"].running.timed_out(network.now + 2)
    network.settle("n1")
    network.deliver_all()
    assert network.leaders == ["n1"]
    assert network["n1"].state.current_term == 2


def test_a_partitioned_server_disturbs_nobody_when_it_returns() -> None:
    """Thesis 9.6: "Pre-Vote solves the issue of a partitioned server disrupting the cluster when it
    rejoins". pitfall 18: after a minute alone."""
    network = Network(THREE)
    network.elect("n1")
    network.isolate("n3")
    network.run(60)
    assert network["n3"].state.current_term == 1
    network.propose("n1", b"x")
    network.heal()
    network.run(5)
    assert network.leaders == ["n1"]
    assert network["n1"].state.current_term == 1
    assert network["n3"].commands == [b"x"]


@pytest.mark.parametrize("members", [THREE, FIVE], ids=len)
@pytest.mark.parametrize(
    "seed", [*range(2), *(pytest.param(n, marks=pytest.mark.long) for n in range(2, 30))]
)
def test_there_is_a_leader_one_heartbeat_interval_after_a_network_outage(members, seed) -> None:
    network = Network(members, seed=seed)
    network.elect("n1")
    term = network["n1"].state.current_term
    network.partition(*([name] for name in members))
    network.run(Random(seed).uniform(4, 10))
    assert not network.leaders
    network.heal()
    network.run(1.1 * network.settings.heartbeat_interval)
    (leader,) = network.leaders
    assert network[leader].state.current_term == term + 1


def test_a_pre_vote_request_is_repeated_only_if_it_has_failed() -> None:
    network = Network(FIVE)
    network.tick("n1")
    network.deliver_all(only=lambda packet: packet.to in {"n1", "n2"})
    network.lose_all(only=lambda packet: packet.to in {"n3", "n4"})
    deadline = network["n1"].state.election_deadline
    network.tick("n1")
    assert sorted(packet.to for packet in network.wire) == ["n3", "n4", "n5"]
    assert network["n1"].state.election_deadline == deadline == network["n1"].deadline


@pytest.mark.parametrize("reason", ["reluctant", "abstains"])
def test_a_server_that_should_not_lead_does_not_repeat_its_pre_vote_requests(reason) -> None:
    network = Network(THREE)
    network.tick("n1")
    if reason == "reluctant":
        network["n1"].running.set_reluctant(network.now, True)
    else:
        network["n1"].running.abstain(network.now + 60)
    network.lose_all()
    assert network["n1"].deadline == network["n1"].state.election_deadline


def test_a_granted_pre_vote_does_not_count_as_a_vote() -> None:
    """pitfall 24: each round starts from nothing."""
    network = in_role(Role.CANDIDATE)
    network.inject("n2", "n1", RequestVoteResponse(2, True, 1, pre_vote=True))
    network.inject("n3", "n1", RequestVoteResponse(3, True, 1, pre_vote=True))
    assert network["n1"].state.role is Role.CANDIDATE
    assert network["n1"].state.votes == {"n1": True}


def test_a_granted_vote_does_not_count_as_a_pre_vote() -> None:
    """pitfall 24: a candidate that asks again in the next round does not count old votes."""
    network = in_role(Role.CANDIDATE)
    network.tick("n1")
    assert network["n1"].state.role is Role.PRE_CANDIDATE
    network.inject("n2", "n1", RequestVoteResponse(2, vote_granted=True, request_id=1))
    assert network["n1"].state.role is Role.PRE_CANDIDATE
    assert network["n1"].state.votes == {"n1": True}


def test_an_election_that_cannot_be_won_is_given_up() -> None:
    network = in_role(Role.CANDIDATE)
    for sender in ("n2", "n3"):
        network.inject(sender, "n1", RequestVoteResponse(2, vote_granted=False, request_id=1))
    assert network["n1"].state.role is Role.FOLLOWER
    assert network["n1"].durable.hard_state == HardState(2, "n1")


# ---- liveness


@pytest.mark.parametrize("down", THREE)
def test_a_node_with_a_high_term_and_one_with_a_long_log_elect_a_leader(down: str) -> None:
    """pitfall 14: one server has the newer term, the other the newer log. Neither may ignore the
    other forever."""
    network = Network(
        THREE, logs={"n1": [1, 1, 1], "n2": [1], "n3": [1, 1]}, terms={"n1": 1, "n2": 9, "n3": 5}
    )
    network.crash(down)
    newest = max(node.state.current_term for node in network.up)
    network.run(12)
    (leader,) = network.leaders
    assert network[leader].state.current_term > newest


def test_a_long_old_log_and_a_short_new_one_elect_somebody() -> None:
    """pitfall 16: six voters in a joint configuration; the longest log is of the older term."""
    configuration = Configuration(("a", "b", "c"), outgoing_voters=("d", "e", "f"))
    long, short = [1] * 9, [1, 2]
    for number, new in enumerate([("a",), ("a", "d"), ("a", "b", "d"), ("d", "e")]):
        logs = {name: short if name in new else long for name in "abcdef"}
        network = Network(configuration, logs=logs, seed=number)
        network.run(12)
        assert len(network.leaders) == 1


@pytest.mark.parametrize(("one", "other"), list(permutations(THREE, 2)))
def test_writes_continue_during_a_one_way_partition(one: str, other: str) -> None:
    """pitfall 23: writes continue, whichever direction fails and whoever led."""
    for leader in THREE:
        network = Network(THREE)
        network.elect(leader)
        network.blocked = {(one, other)}
        network.run(5)
        term = max(node.state.current_term for node in network.up)
        for number in range(3):
            for name in network.leaders:
                network.propose(name, b"%d" % number)
            network.run(1)
        (now_leader,) = network.leaders
        assert len(network[now_leader].commands) >= 3
        assert network[now_leader].state.current_term == term


def test_a_leader_is_elected_after_a_total_partition_heals() -> None:
    network = Network(FIVE)
    network.elect("n1")
    network.partition(*[[name] for name in FIVE])
    network.run(20)
    assert network.leaders == []
    assert network["n3"].state.current_term == 1
    network.heal()
    network.run(8)
    assert len(network.leaders) == 1


# ---- terms and votes


def test_refusing_a_vote_adopts_the_newer_term_all_the_same() -> None:
    """pitfall 6: the candidate's log is too old, but its term is newer."""
    network = in_role(Role.FOLLOWER, log=[1, 1])
    assert not granted(network, rpcs.vote(5, 0, 0))
    assert network["n1"].durable.hard_state == HardState(5)


def test_stepping_down_forgets_no_vote() -> None:
    """pitfall 4: a leader that loses its quorum has already voted in its term: for itself."""
    network = Network(THREE)
    network.elect("n1")
    network.crash("n2")
    network.crash("n3")
    for _ in range(50):
        network.tick("n1")
        network.lose_all()
    assert network["n1"].state.current_term == 1
    assert network["n1"].state.role is not Role.LEADER
    assert not granted(network, rpcs.vote(1, 9, 9))
    assert network["n1"].durable.hard_state == HardState(1, "n1")


def test_a_candidate_that_accepts_a_leader_keeps_its_vote() -> None:
    """pitfall 4: a candidate that becomes a follower has already voted in its term."""
    network = in_role(Role.CANDIDATE)
    network.inject("n2", "n1", rpcs.append(2))
    assert network["n1"].state.hard_state == HardState(2, "n1")
    network.sleep(5)
    assert not granted(network, rpcs.vote(2, 9, 9), "n3")


def test_a_follower_votes_for_nobody_in_the_term_of_its_leader() -> None:
    """Others have elected the leader. A second vote could elect a second leader."""
    network = Network(THREE)
    network.inject("n2", "n1", rpcs.append(4))
    network.sleep(5)
    assert not granted(network, rpcs.vote(4, 9, 9), "n3")


def test_term_and_vote_are_saved_as_one() -> None:
    """pitfall 3: they are one value with one save. Whatever a crash leaves, there is no second
    vote."""
    for saved in (False, True):
        network = Network(THREE)
        network["n1"].held.add("save")
        network.inject("n2", "n1", rpcs.vote(7))
        (update,) = network["n1"].waiting
        assert update.hard_state == HardState(7, "n2")
        if saved:
            network["n1"].save_partly(0)
        network.restart("n1")
        network.release("n1")
        assert granted(network, rpcs.vote(7), "n3") is not saved


def test_a_candidate_votes_for_itself_durably_before_it_asks() -> None:
    """pitfall 5: its own vote counts only when it is saved, and it asks nobody before that."""
    network = Network(THREE)
    network["n1"].held.add("save")
    network.tick("n1")
    network.deliver_all(only=is_pre_vote)
    assert network["n1"].state.role is Role.CANDIDATE
    assert network.wire == []
    assert network["n1"].state.votes == {}
    network.release("n1")
    assert network["n1"].state.votes == {"n1": True}
    assert len(network.sent(RequestVoteRequest)) == 2


def test_a_single_voter_leads_only_once_its_vote_is_saved() -> None:
    """pitfall 5: with nobody to ask, the save is all that counts."""
    network = Network(["n1"])
    network["n1"].held.add("save")
    network.tick("n1")
    assert network["n1"].state.role is Role.CANDIDATE
    network.restart("n1")
    assert network["n1"].state.current_term == 0
    network.release("n1")
    network.tick("n1")
    assert network.leaders == ["n1"]


@pytest.mark.parametrize("role", list(Role))
@pytest.mark.parametrize("sender", ["n1", "stranger"])
def test_messages_from_the_server_itself_or_from_non_members_do_no_harm(
    role: Role, sender: str
) -> None:
    """pitfall 12: the envelope is checked elsewhere. Here such messages break nothing and elect
    nobody, and there is still only one vote in each term."""
    network = in_role(role, log=[1, 1])
    configuration = network["n1"].state.configuration
    term = network["n1"].state.current_term
    for request in (
        rpcs.vote(term, 9, 9),
        rpcs.vote(term + 1, 9, 9, pre_vote=True),
        rpcs.append(term, 2, 1),
        rpcs.append(term - 1, 2, 1),
        rpcs.snapshot(term, [1, 1, 1], configuration, size=5),
        rpcs.timeout_now(term - 1),
    ):
        network.inject(sender, "n1", request)
    for pre_vote in (True, False):
        for answered in (term, term + 1):
            response = RequestVoteResponse(answered, True, 3, pre_vote=pre_vote)
            if answered == term or pre_vote:
                network.inject("stranger", "n1", response)
    assert network["n1"].state.current_term == term
    assert (network["n1"].state.role is Role.LEADER) is (role is Role.LEADER)


# ---- two servers that campaign at the same time


@pytest.mark.parametrize(
    ("rival", "last_index", "yields"), [("n1", 1, True), ("n3", 1, False), ("n3", 2, True)]
)
def test_the_pre_candidate_that_ranks_second_yields_once_in_a_term(rival, last_index, yields):
    network = Network(THREE, logs={"n2": [1]}, terms={"n2": 1})
    state = network["n2"].state
    for role in (Role.FOLLOWER if yields else Role.PRE_CANDIDATE, Role.PRE_CANDIDATE):
        network.tick("n2")
        network.inject(rival, "n2", rpcs.vote(2, last_index, 1, pre_vote=True))
        assert state.role is role


def test_a_follower_that_grants_a_pre_vote_waits_a_moment_once_in_a_term():
    network = in_role(Role.FOLLOWER)
    state = network["n1"].state
    moment = network.settings.heartbeat_interval
    for before, after in ((2 * moment, 2 * moment), (moment / 2, moment), (moment / 2, moment / 2)):
        state.election_deadline = network.now + before
        assert granted(network, rpcs.vote(2, pre_vote=True))
        assert state.election_deadline == network.now + after

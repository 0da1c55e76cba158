"""Deadlines: elections, heartbeats, and a leader without a quorum (thesis 6.2)."""

from __future__ import annotations

import pytest

from raftd.raft.messages import AppendEntriesRequest, AppendEntriesResponse, RequestVoteRequest
from raftd.raft.state import Role, Settings
from tests.raftd.raft.lone import FIVE, THREE, in_role
from tests.raftd.raft.network import Network


def test_a_leader_without_a_quorum_steps_down() -> None:
    """6.2: "a leader in Raft steps down if an election timeout elapses without a successful round
    of heartbeats to a majority of its cluster; this allows clients to retry their requests with
    another server"."""
    network = Network(FIVE)
    network.elect("n1")
    network.partition(["n1", "n2"], ["n3", "n4", "n5"])
    start = network.now
    for _ in range(50):
        if network.leaders == []:
            break
        network.tick("n1")
        network.deliver_all(only=lambda packet: {packet.sender, packet.to} == {"n1", "n2"})
        network.lose_all()
    low = network.settings.election_timeout[0]
    assert low <= network.now - start <= 2 * low
    assert network.leaders == []
    assert network["n1"].state.leader is None
    assert "n1 has lost its quorum in term 1" in network["n1"].texts


@pytest.mark.parametrize("alive", [("n2", "n3"), ("n4", "n5"), ("n2", "n5")])
def test_a_leader_keeps_leading_with_any_majority(alive: tuple[str, ...]) -> None:
    """Thesis 6.2: a leader steps down only if no majority responds to its heartbeats."""
    network = Network(FIVE)
    network.elect("n1")
    for name in set(FIVE[1:]) - set(alive):
        network.crash(name)
    network.run(20)
    assert network.leaders == ["n1"]
    assert network["n1"].running.has_quorum(network.now)
    assert network["n1"].state.current_term == 1


def test_responses_of_an_older_term_do_not_maintain_a_leaders_quorum() -> None:
    network = Network(THREE)
    network.elect("n1")
    for _ in range(30):
        network.sleep(0.1)
        network["n1"].running.timed_out(network.now)
        network.settle("n1")
        network.lose_all()
        network.inject("n2", "n1", AppendEntriesResponse(0, success=True, request_id=1))
    assert network.leaders == []


def test_a_follower_has_no_quorum() -> None:
    network = Network(THREE)
    assert not network["n1"].running.has_quorum(network.now)


@pytest.mark.parametrize("role", list(Role))
def test_a_timeout_before_the_deadline_has_no_effect(role: Role) -> None:
    """`timed_out` is harmless before the deadline."""
    network = in_role(role)
    before = network["n1"].deadline
    assert before > network.now
    network["n1"].running.timed_out(network.now)
    network.settle("n1")
    assert network["n1"].state.role is role
    assert network["n1"].deadline == before
    assert network.wire == []


@pytest.mark.parametrize("role", list(Role))
def test_after_a_timeout_the_next_deadline_is_in_the_future(role: Role) -> None:
    """Otherwise the node would call again and again, also after the machine has slept for long."""
    network = in_role(role)
    for silence in (0.0, 0.1, 3600.0):
        network.sleep(silence)
        network.tick("n1")
        network.lose_all()
        assert network["n1"].deadline > network.now


def test_a_leader_steps_down_after_a_long_freeze() -> None:
    """After a process was stopped and continued, nobody has answered within an election timeout."""
    network = Network(THREE)
    network.elect("n1")
    network.sleep(60)
    network["n1"].running.timed_out(network.now)
    network.settle("n1")
    assert network.leaders == []


def test_a_follower_that_has_just_received_entries_gets_no_heartbeat() -> None:
    network = Network(THREE)
    network.elect("n1")
    network.heartbeat("n1")
    network.sleep(0.099)
    network.propose("n1", b"x")
    network.lose_all(only=lambda packet: packet.to == "n3")
    network.deliver_all()
    network.sleep(0.001)
    network["n1"].running.timed_out(network.now + 0.001)
    network.settle("n1")
    assert [r for r in network.sent(AppendEntriesRequest, to="n2") if not r.entries] == []


def test_heartbeats_refer_only_to_acknowledged_entries() -> None:
    """They refer to acknowledged entries only, so they never conflict, whatever is on its way."""
    network = Network(THREE, logs={"n1": [1] * 9, "n2": [1] * 9, "n3": []})
    network.sleep(2)
    network.tick("n1")
    network.deliver_until(lambda: network.leaders == ["n1"])
    network.lose_all()
    network.tick("n1")
    beats = [request for request in network.sent(AppendEntriesRequest) if not request.entries]
    assert all((beat.prev_log_index, beat.prev_log_term) == (0, 0) for beat in beats)
    network.deliver_all()
    network.heartbeat("n1")
    network.tick("n1")
    for beat in network.sent(AppendEntriesRequest):
        assert (beat.prev_log_index, beat.prev_log_term) == (10, 2)


def test_a_single_voter_elects_itself_and_commits() -> None:
    network = Network(["n1"])
    network.run(3)
    assert network.leaders == ["n1"]
    network.propose("n1", b"x")
    assert network["n1"].commands == [b"x"]
    network.restart("n1")
    network.run(3)
    assert network.leaders == ["n1"]
    assert network["n1"].state.current_term == 2


@pytest.mark.parametrize("seed", range(5))
def test_random_election_timeouts_soon_produce_one_leader(seed: int) -> None:
    """5.6: with messages much faster than the election timeout somebody wins soon."""
    network = Network(FIVE, seed=seed, settings=Settings(election_timeout=(0.15, 0.3)))
    network.run(1.5, latency=0.005)
    assert len(network.leaders) == 1


def test_a_reluctant_server_campaigns_only_after_all_willing_voters():
    network = in_role(Role.FOLLOWER)
    server, longest = network["n1"], network.settings.election_timeout[1]
    server.running.set_reluctant(network.now, True)
    deadline = server.state.election_deadline
    assert deadline > network.now + longest
    server.running.set_reluctant(network.now + 1, True)
    assert server.state.election_deadline == deadline
    server.running.set_reluctant(network.now, False)
    assert server.state.election_deadline <= network.now + longest


@pytest.mark.parametrize("silence_s", [0, 0.5, 60])
def test_a_reluctant_server_with_the_longer_log_campaigns_right_after_the_others(silence_s):
    network = in_role(Role.FOLLOWER, log=[1, 1])
    server, settings = network["n1"], network.settings
    server.running.set_reluctant(network.now, True)
    server.state.last_leader_contact = network.now - silence_s
    network.inject("n2", "n1", RequestVoteRequest(2, 1, 1, 1, pre_vote=True))
    wait_s = max(0, settings.election_timeout[1] - silence_s) + settings.heartbeat_interval
    assert server.state.election_deadline == pytest.approx(network.now + wait_s)


def test_an_abstention_ends_when_another_server_has_led():
    """Otherwise the next failover could wait for the end of the abstention."""
    network = in_role(Role.FOLLOWER)
    server = network["n1"]
    server.running.abstain(network.now + 3600)
    network.inject("n2", "n1", RequestVoteRequest(2, 0, 0, 1))
    assert server.state.abstains_until == network.now + 3600
    network.inject("n2", "n1", AppendEntriesRequest(2, 0, 0, 0, 2))
    network.tick("n1")
    assert server.state.role is Role.PRE_CANDIDATE
    assert network.now < 60

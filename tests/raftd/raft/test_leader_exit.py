"""A hint that the leader's process has exited starts an election early, and may be wrong."""

from __future__ import annotations

import pytest

from raftd.raft.state import Role
from tests.raftd.raft.lone import FIVE, THREE
from tests.raftd.raft.network import Network


def led_by_n1(names: tuple[str, ...] = THREE, seed: int = 0) -> Network:
    network = Network(names, seed=seed)
    network.elect("n1")
    network.heartbeat("n1")
    return network


def terms(network: Network) -> set[int]:
    return {node.state.current_term for node in network.up}


@pytest.mark.parametrize("names", [THREE, FIVE])
@pytest.mark.parametrize("seed", range(10))
def test_a_successor_is_elected_within_a_heartbeat_interval(
    names: tuple[str, ...], seed: int
) -> None:
    network = led_by_n1(names, seed)
    network.crash("n1")
    for name in names[1:]:
        network.report_exit(name, "n1")
    network.run(network.settings.heartbeat_interval)
    assert len(network.leaders) == 1
    assert terms(network) == {2}


@pytest.mark.parametrize(("names", "misled"), [(THREE, ("n2",)), (FIVE, ("n2", "n3"))])
def test_a_minority_with_false_hints_raises_no_term(
    names: tuple[str, ...], misled: tuple[str, ...]
) -> None:
    network = led_by_n1(names)
    for _ in range(20):
        for name in misled:
            network.report_exit(name, "n1")
        network.run(0.23)
    assert network.leaders == ["n1"]
    assert terms(network) == {1}
    assert {node.state.leader for node in network.up} == {"n1"}


def test_a_heartbeat_restores_the_election_timeout() -> None:
    network = led_by_n1()
    network.report_exit("n2", "n1")
    network.heartbeat("n1")
    assert network["n2"].deadline >= network.now + network.settings.election_timeout[0]


@pytest.mark.parametrize(("name", "peer"), [("n2", "n3"), ("n1", "n2"), ("n1", "n1")])
def test_only_the_exit_of_a_followers_leader_matters(name: str, peer: str) -> None:
    network = led_by_n1()
    deadline = network[name].deadline
    network.report_exit(name, peer)
    assert (network[name].state.leader, network[name].deadline) == ("n1", deadline)


def test_a_voter_that_notices_the_exit_late_is_asked_again() -> None:
    """Its log is shorter, so its own campaign cannot succeed."""
    network = led_by_n1()
    network.propose("n1", b"x")
    network.deliver_all(only=lambda packet: packet.to != "n3")
    network.crash("n1")
    network.lose_all()
    network.report_exit("n2", "n1")
    network.run(0.15)
    assert not network.leaders
    network.report_exit("n3", "n1")
    network.run(0.15)
    assert network.leaders == ["n2"]


def test_a_voter_without_a_hint_helps_after_the_shortest_election_timeout() -> None:
    """A node of the previous release gets no hints."""
    network = led_by_n1()
    network.crash("n1")
    network.report_exit("n2", "n1")
    network.run(network.settings.election_timeout[0] - 0.01)
    assert not network.leaders
    network.run(0.15)
    assert network.leaders


def test_a_reluctant_server_votes_early_but_does_not_campaign_early() -> None:
    network = led_by_n1()
    network["n2"].running.set_reluctant(network.now, True)
    network.crash("n1")
    network.report_exit("n2", "n1")
    network.run(0.5)
    assert network["n2"].state.role is Role.FOLLOWER
    network.report_exit("n3", "n1")
    network.run(0.1)
    assert network.leaders == ["n3"]


def test_a_server_that_abstains_does_not_campaign_early() -> None:
    network = led_by_n1()
    network["n2"].running.abstain(network.now + 5)
    network.crash("n1")
    network.report_exit("n2", "n1")
    network.run(0.5)
    assert network["n2"].state.role is Role.FOLLOWER

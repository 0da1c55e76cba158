"""What a change of the members would mean, before anything is done."""

from __future__ import annotations

import pytest

from raftd.node.admin.assessment import assess
from raftd.raft.changes import (
    AddMember,
    DemoteMember,
    MembershipChange,
    PromoteMember,
    RemoveMember,
    ReplaceMember,
    SetAddress,
)
from raftd.raft.configuration import Configuration
from tests.raftd.raft.network import Network


def led(voters: int = 3, dead: tuple[str, ...] = (), learners: tuple[str, ...] = ()) -> Network:
    """n1 leads; who is `dead` has not answered for a while."""
    names = tuple(f"n{number}" for number in range(1, voters + 1))
    addresses = {name: f"tcp://{name}.test:1" for name in (*names, *learners)}
    network = Network(Configuration(names, learners=learners, addresses=addresses))
    network.elect("n1")
    network.heartbeat("n1")
    for name in dead:
        network.crash(name)
    for _ in range(30):
        network.heartbeat("n1")
    assert network.leaders == ["n1"]
    return network


@pytest.mark.parametrize(
    ("voters", "dead", "change", "may_fail"),
    [
        (3, (), AddMember("n9", "tcp://x.test:1"), (1, 1)),
        (3, (), AddMember("n9", "tcp://x.test:1", voter=False), (1, 1)),
        (3, (), RemoveMember("n3"), (1, 0)),
        (3, ("n3",), RemoveMember("n3"), (0, 0)),
        (3, ("n3",), ReplaceMember("n3", "n9", "tcp://x.test:1"), (0, 1)),
        (5, ("n4", "n5"), RemoveMember("n5"), (0, 0)),
        (5, (), DemoteMember("n1"), (2, 1)),
        (5, (), SetAddress("n2", "tcp://x.test:1"), (2, 1)),
        (1, (), AddMember("n9", "tcp://x.test:1"), (0, 0)),
        (1, (), SetAddress("n1", "tcp://x.test:1"), (0, 0)),
    ],
)
def test_the_report_has_the_tolerated_failures_before_and_after_the_change(
    voters: int, dead: tuple[str, ...], change: MembershipChange, may_fail: tuple[int, int]
) -> None:
    network = led(voters, dead)
    report = assess(network["n1"].state, network.now, change)
    assert (report.before.may_fail, report.after.may_fail) == may_fail
    assert report.refused is None


@pytest.mark.parametrize(
    ("voters", "dead", "change"),
    [
        (3, ("n3",), RemoveMember("n2")),
        (3, ("n3",), RemoveMember("n1")),
        (3, ("n3",), DemoteMember("n2")),
        (5, ("n4", "n5"), RemoveMember("n3")),
        (3, ("n3",), SetAddress("n2", "tcp://x.test:1")),
        (2, (), SetAddress("n2", "tcp://x.test:1")),
    ],
)
def test_a_change_that_would_lose_the_quorum_is_refused_but_can_be_forced(
    voters: int, dead: tuple[str, ...], change: MembershipChange
) -> None:
    """An operator may insist: a host may be about to come back."""
    network = led(voters, dead)
    report = assess(network["n1"].state, network.now, change)
    assert report.refused is not None
    assert report.refused.startswith("the cluster would lose its quorum")
    assert report.forcible


def test_a_change_during_another_change_cannot_be_forced() -> None:
    network = led()
    network.partition(["n1"], ["n2", "n3"])
    network.change("n1", RemoveMember("n3"))
    report = assess(network["n1"].state, network.now, RemoveMember("n2"))
    assert (report.refused or "").endswith("is still in progress: one change at a time")
    assert not report.forcible


@pytest.mark.parametrize(
    "change", [AddMember("n9", "ipc:///srv/n9"), SetAddress("n2", "ipc:///srv/n2")]
)
def test_a_unix_socket_among_tcp_addresses_cannot_be_forced(change: MembershipChange) -> None:
    network = led()
    report = assess(network["n1"].state, network.now, change)
    assert (report.refused or "").startswith("ipc:// addresses work only within one host")
    assert not report.forcible


def test_the_report_warns_of_even_numbers_silent_members_and_new_addresses() -> None:
    network = led(dead=("n3",), learners=("n4",))
    state = network["n1"].state
    assert assess(state, network.now, PromoteMember("n4")).warnings == (
        "4 voters tolerate no more failures than 3; use 3 or 5 voters",
        "currently no response from n3",
    )
    network = led()
    assert assess(network["n1"].state, network.now, RemoveMember("n3")).warnings == (
        "2 voters tolerate no more failures than 1; use 1 or 3 voters",
        "no further node may fail after this change (currently 1)",
    )
    moved = assess(network["n1"].state, network.now, SetAddress("n2", "tcp://x.test:1")).warnings
    assert moved[-1] == (
        "n2 must also listen on the new address: set it in the node's configuration file, and"
        " run `systemctl restart raftd@n2` on its host. Skip this if the address is only a"
        " temporary one for swapping two members' addresses"
    )


def test_a_dry_run_changes_nothing() -> None:
    network = led()
    before = network["n1"].state.log.last_index
    assess(network["n1"].state, network.now, RemoveMember("n3"))
    network.heartbeat("n1")
    assert network["n1"].state.log.last_index == before


@pytest.mark.parametrize(
    "change", [PromoteMember("n2"), DemoteMember("n4"), SetAddress("n2", "tcp://n2.test:1")]
)
def test_a_change_without_an_effect_is_reported_as_already_done(change: MembershipChange) -> None:
    network = led(learners=("n4",))
    state = network["n1"].state
    assert assess(state, network.now, change).already
    assert not assess(state, network.now, RemoveMember("n9")).already

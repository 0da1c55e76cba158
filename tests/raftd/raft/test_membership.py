"""How the members change, sentence by sentence (paper section 6; thesis 4).

These scenarios show whole changes: add_voter, remove_leader, replace, inherited_change,
config_rolled_back, no_op_first, name_reused.
"""

from __future__ import annotations

import pytest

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
from raftd.raft.messages import AppendEntriesRequest, RequestVoteRequest, TimeoutNowRequest
from raftd.raft.raft import Busy, NotLeader, TransferRefused
from raftd.raft.state import Role
from tests.raftd.raft import rpcs
from tests.raftd.raft.lone import FIVE, THREE
from tests.raftd.raft.network import Network


def led(*names: str, learners: tuple[str, ...] = ()) -> Network:
    """n1 leads, and all servers know that its first entry is committed."""
    network = Network(Configuration(names, learners=learners))
    network.elect("n1")
    network.heartbeat("n1")
    return network


def change(network: Network, what: MembershipChange, *, by: str = "n1") -> int:
    """Make a change and tell everybody. Returns the index of its first entry."""
    index, _ = network.change(by, what)
    network.deliver_all()
    network.heartbeat(by)
    return index


def is_removed(network: Network, name: str) -> bool:
    return network[name].state.is_removed


def configuration(network: Network, name: str = "n1") -> Configuration:
    return network[name].state.configuration


def test_voters_change_by_a_joint_configuration() -> None:
    """6: "the cluster first switches to a transitional configuration we call joint consensus"."""
    network = led(*FIVE)
    network.change("n1", RemoveMember("n5"))
    assert configuration(network).outgoing_voters == FIVE
    assert configuration(network).voters == FIVE[:4]
    network.deliver_all()
    assert configuration(network) == Configuration(FIVE[:4])


def test_a_change_that_keeps_the_voters_needs_one_entry() -> None:
    network = led(*THREE)
    index = change(network, AddMember("n4", "x", voter=False))
    assert network["n1"].state.log.last_index == index
    assert not any(members.is_joint for _, members in network["n1"].state.configurations)


def test_the_promotion_of_a_partitioned_learner_does_not_begin() -> None:
    """Section 6: a learner becomes a voter only after it has caught up. n4 gets no messages, so the
    leader starts no joint configuration. test_paper_members.py tests the two majorities."""
    network = led(*THREE, learners=("n4",))
    network.partition(THREE, ["n4"])
    network["n1"].state.progress["n4"].matched(1)
    network.change("n1", DemoteMember("n3"))
    network.deliver_all()
    assert configuration(network).voters == ("n1", "n2")
    network.change("n1", PromoteMember("n4"))
    network.deliver_all()
    assert configuration(network).voters == ("n1", "n2")
    assert not configuration(network).is_joint


def test_a_learner_that_does_not_answer_is_not_promoted() -> None:
    """pitfall 45: a node that is never started stays a learner, and the cluster keeps working."""
    network = led(*THREE)
    change(network, AddMember("n4", "x"))
    for _ in range(20):
        network.propose("n1", b"x")
        network.deliver_all()
        network.heartbeat("n1")
    assert configuration(network).learners == ("n4",)
    assert network["n1"].commit_index == network["n1"].state.log.last_index


def test_a_pending_promotion_survives_restarts_and_leader_changes() -> None:
    """pitfall 45: the log says that it will be a voter, so neither a new leader nor a restart
    forgets it."""
    network = led(*THREE)
    index = change(network, AddMember("n4", "x"))
    network.elect("n2")
    for name in THREE:
        network.restart(name, keep_state=False)
    network.elect("n3")
    network.join("n4", index)
    for _ in range(4):
        network.heartbeat("n3")
    assert configuration(network, "n3").voters == (*THREE, "n4")


def test_a_learner_is_not_promoted_after_a_slow_round() -> None:
    """Thesis 4.2.1: "if the last round lasts less than an election timeout, then the leader adds
    the new server to the cluster"."""
    network = led(*THREE)
    index = change(network, AddMember("n4", "x"))
    timeout = network.settings.election_timeout[0]
    network.join("n4", index)
    progress = network["n1"].state.progress["n4"]
    progress.round_end, progress.round_started = 1, network.now - 2 * timeout
    network.deliver_all()
    while progress.match_index < 1:
        network.sleep(network.settings.heartbeat_interval)
        network["n1"].running.timed_out(network.now)
        network.settle("n1")
        assert configuration(network).learners == ("n4",)
        network.deliver_all()
    network.heartbeat("n1")
    network.heartbeat("n1")
    assert configuration(network).voters == (*THREE, "n4")


@pytest.mark.parametrize("promote", [False, True])
def test_other_changes_promote_no_learner(promote: bool) -> None:
    """pitfall 45: a member that was added as a learner stays one, whatever else is changed."""
    network = led(*THREE, learners=("n4", "n5"))
    if promote:
        change(network, PromoteMember("n5"))
    change(network, SetAddress("n2", "y"))
    change(network, RemoveMember("n3"))
    network.run(5)
    leader = network.leaders[0]
    assert "n4" in configuration(network, leader).learners
    assert ("n5" in configuration(network, leader).voters) is promote


def test_a_second_change_is_refused_while_the_first_is_in_progress() -> None:
    """Thesis 4.1 and pitfall 39: the second waits for the first."""
    network = led(*FIVE)
    network.change("n1", RemoveMember("n5"))
    with pytest.raises(Busy, match="entry 2 is still in progress"):
        network.change("n1", RemoveMember("n4"))
    network.deliver_all()
    network.change("n1", RemoveMember("n4"))


def test_a_new_leader_refuses_changes_until_it_has_committed_in_its_term() -> None:
    """pitfall 39: the bug of July 2015 needs a leader that begins a change before that."""
    network = led(*THREE)
    network.sleep(2)
    network.tick("n2")
    network.deliver_until(lambda: "n2" in network.leaders)
    with pytest.raises(Busy, match="n2 has not committed an entry of its own term yet"):
        network.change("n2", RemoveMember("n1"))


def test_only_a_leader_changes_members() -> None:
    with pytest.raises(NotLeader):
        led(*THREE).change("n2", RemoveMember("n1"))


def test_a_change_is_refused_during_a_leadership_transfer() -> None:
    network = led(*THREE)
    network.isolate("n1")
    network.transfer("n1", "n2")
    with pytest.raises(Busy, match="is transferring leadership to n2"):
        network.change("n1", RemoveMember("n3"))


@pytest.mark.parametrize("after", range(0, 40, 3))
def test_the_next_leader_completes_a_replacement_after_a_crash_at_any_step(after: int) -> None:
    """pitfall 43: the leader dies after each message of a replacement. The next one continues with
    what is in its log, and in the end the cluster is complete."""
    network = led(*THREE)
    index = change(network, ReplaceMember("n3", "n4", "x"))
    network.join("n4", index)
    network.sleep(network.settings.heartbeat_interval)
    network["n1"].running.timed_out(network.now)
    network.settle("n1")
    for _, packet in zip(range(after), network.packets(), strict=False):
        network.deliver(packet)
    network.crash("n1")
    network.run(20)
    (leader,) = network.leaders
    assert configuration(network, leader).voters == ("n1", "n2", "n4")
    assert not configuration(network, leader).is_joint


def test_a_leader_removes_itself() -> None:
    """6: "there will be a period of time (while it is committing C_new) when the leader is managing
    a cluster that does not include itself; it replicates log entries but does not count itself in
    majorities". Nothing that is on its way is lost. pitfalls 28 and 47"""
    network = led(*THREE)
    network.change("n1", RemoveMember("n1"))
    network.propose("n1", b"in flight")
    network.deliver_all(only=lambda packet: {packet.sender, packet.to} == {"n1", "n2"})
    assert configuration(network).is_joint
    assert network["n1"].commit_index == 1  # of n2 and n3 only n2 has anything
    network.deliver_all()
    network.run(3)
    assert network.leaders in (["n2"], ["n3"])
    assert network["n2"].commands == network["n3"].commands == [b"in flight"]
    assert configuration(network, "n2").voters == ("n2", "n3")


@pytest.mark.parametrize("what", [RemoveMember("n1"), DemoteMember("n1")])
def test_a_removed_or_demoted_leader_transfers_leadership_immediately(
    what: MembershipChange,
) -> None:
    """6: "the leader steps down once it has committed the C_new log entry". Its successor need not
    wait for an election timeout. A demoted leader no longer counts itself. pitfall 28"""
    network = led(*THREE)
    network.change("n1", what)
    began = network.now
    network.deliver_all()
    assert network.now == began
    (leader,) = [name for name in network.leaders if name != "n1"]
    network.propose(leader, b"x")
    network.deliver_all()
    network.run(3)
    assert network.leaders == [leader]
    assert network["n1"].state.role is Role.FOLLOWER
    assert not network["n1"].state.may_campaign


def test_a_demoted_leader_steps_down_even_if_its_successor_is_down() -> None:
    network = led("n1", "n2")
    network.change("n1", DemoteMember("n1"))
    network.deliver_until(lambda: not configuration(network).is_joint)
    network.deliver_until(lambda: network["n1"].state.transfer is not None)
    network.crash("n2")
    network.run(2)
    assert network.leaders == []
    network.start("n2")
    network.run(5)
    assert network.leaders == ["n2"]


def test_a_removed_member_learns_it_and_disturbs_nobody() -> None:
    """6: "the third issue is that removed servers can disrupt the cluster". pitfalls 18 and 49"""
    network = led(*THREE)
    network.partition(["n1", "n2"], ["n3"])
    change(network, RemoveMember("n3"))
    network.run(10)
    assert "n3 asks for pre-votes for term 2" in network["n3"].texts
    term = network["n1"].state.current_term
    network.heal()
    network.run(10)
    assert is_removed(network, "n3")
    assert not network["n3"].state.may_campaign
    assert {node.state.current_term for node in network.up} == {term}
    network.restart("n3")
    assert is_removed(network, "n3"), "a restart remembers"


def test_a_removed_member_knows_it_from_its_own_log() -> None:
    network = led(*THREE)
    network.inject("n2", "n3", rpcs.append(2, 1, 1, leader_commit=1))
    new = rpcs.configuration_entry(2, 2, Configuration(("n1", "n2")))
    network.inject("n2", "n3", rpcs.append(2, 1, 1, [new], leader_commit=1))
    assert not is_removed(network, "n3")
    network.inject("n2", "n3", rpcs.append(2, 2, 2, leader_commit=2))
    assert is_removed(network, "n3")
    for _ in range(100):
        network.tick("n3")
    assert network.sent(RequestVoteRequest) == []


def test_a_new_member_is_not_removed_by_configurations_from_before_it_was_added() -> None:
    """Its log begins with configurations that do not contain it yet. pitfall 8"""
    network = led(*THREE)
    change(network, RemoveMember("n3"))
    index = change(network, AddMember("n3", "x"))
    network.join("n3", index)
    for _ in range(6):
        network.heartbeat("n1")
        assert not is_removed(network, "n3")
    assert configuration(network).voters == THREE


def test_a_new_member_without_entries_starts_no_election() -> None:
    """pitfall 8: an empty node has no configuration, and is no majority by itself."""
    network = led(*THREE)
    index = change(network, AddMember("n4", "x"))
    network.join("n4", index)
    network.isolate("n4")
    network.run(20)
    assert network["n4"].state.current_term == 0
    assert not is_removed(network, "n4")


def test_a_readmitted_member_does_not_count_in_older_configurations() -> None:
    """n4 was removed and admitted again. n3 knows neither, and asks for votes. The new n4 answers
    (pitfalls 20 and 44), but does not count, because n3 knows only the old n4. pitfall 7"""
    four = ("n1", "n2", "n3", "n4")
    network = led(*four)
    network.partition(["n1", "n2", "n4"], ["n3"])
    change(network, RemoveMember("n4"))
    index = change(network, AddMember("n4", "x"))
    network.join("n4", index)
    state = network["n3"].state
    assert not state.counts("n4", index)
    assert state.counts("n4", 0)
    assert not state.has_removed("n4", index)
    assert not state.has_removed("n4", 0)
    assert network["n1"].state.has_removed("n4", 0)
    assert network["n1"].state.counts("n4", index)


def test_a_voter_that_missed_membership_changes_does_not_block_elections() -> None:
    """pitfall 44: n4 and n5 were added while n3 was away. n1 is dead, so n3 is needed."""
    network = led(*THREE)
    network.partition(["n1", "n2", "n4", "n5"], ["n3"])
    for name in ("n4", "n5"):
        index = change(network, AddMember(name, name))
        network.join(name, index)
        network.partition(["n1", "n2", "n4", "n5"], ["n3"])
        for _ in range(4):
            network.heartbeat("n1")
    assert configuration(network).voters == FIVE
    network.crash("n1")
    network.crash("n5")
    network.heal()
    network.run(10)
    assert network.leaders[0] in {"n2", "n4"}
    assert configuration(network, "n3").voters == FIVE


def test_a_joint_configuration_with_diverging_logs_elects_a_leader() -> None:
    """pitfall 16: the longest log ends in an older term than a shorter one, and there are six
    voters in two halves. Still, someone is elected."""
    members = Configuration(("n4", "n5", "n6"), outgoing_voters=("n1", "n2", "n3"))
    logs = {"n1": [1, 1, 1, 1], "n2": [1, 1, 2], "n3": [1], "n4": [1, 1, 1, 1], "n5": [1, 1, 2]}
    network = Network(members, logs=logs, terms=dict.fromkeys(members.members, 3))
    network.run(20)
    assert len(network.leaders) == 1


def test_a_former_leader_can_be_elected_again_while_members_change() -> None:
    """pitfall 22: while the members change, a leader loses its quorum for a moment and campaigns
    again, although its followers have just heard from it."""
    network = led(*THREE, learners=("n4",))
    network.change("n1", PromoteMember("n4"))
    network.deliver_all()
    network.isolate("n1")
    network.run(1.1)
    network.heal()
    network.run(10)
    assert len(network.leaders) == 1


@pytest.mark.parametrize("target", ["n4", "n9"])
def test_leadership_goes_to_voters_only(target: str) -> None:
    """pitfall 94"""
    network = led(*THREE, learners=("n4",))
    with pytest.raises(TransferRefused, match=f"{target} is not a voter"):
        network.transfer("n1", target)


def test_a_learner_does_not_campaign_after_timeout_now() -> None:
    """pitfalls 21 and 94"""
    network = led(*THREE, learners=("n4",))
    network.inject("n1", "n4", rpcs.timeout_now(1))
    assert network["n4"].state.role is Role.FOLLOWER


def test_a_transfer_without_a_target_chooses_the_highest_rank() -> None:
    network = led(*THREE)
    network["n1"].running.rank({"n2": 5, "n3": 1})
    network.partition(["n1", "n3"], ["n2"])
    network.propose("n1", b"x")
    network.deliver_all()
    network.heal()
    network.heartbeat("n1")
    assert network.transfer("n1") == "n2"


def test_a_member_of_rank_0_gets_leadership_only_if_it_is_named() -> None:
    network = led(*THREE)
    network["n1"].running.rank({"n2": 0, "n3": 0})
    with pytest.raises(TransferRefused, match="no other eligible voter responds"):
        network.transfer("n1")
    assert network.transfer("n1", "n2") == "n2", "unless it is told to"


def test_entries_go_to_new_members_from_the_change_on() -> None:
    network = led(*THREE)
    network.change("n1", AddMember("n4", "x"))
    assert len(network.sent(AppendEntriesRequest, to="n4")) == 1
    network.deliver_all()
    network.change("n1", RemoveMember("n4"))
    assert "n4" not in network["n1"].state.progress
    assert network.sent(TimeoutNowRequest) == []


def test_a_pending_configuration_is_in_no_snapshot() -> None:
    """pitfall 42: n1 takes a snapshot while its change is not committed, then loses the change."""
    network = led(*THREE)
    network.isolate("n1")
    network.change("n1", RemoveMember("n3"))
    network.take_snapshot("n1")
    assert network["n1"].state.snapshot.configuration == Configuration(THREE)
    network.elect("n2")
    network.heal()
    network.heartbeat("n2")
    network.heartbeat("n2")
    network.restart("n1", keep_state=False)
    assert configuration(network) == Configuration(THREE)

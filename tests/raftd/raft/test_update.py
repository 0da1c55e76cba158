"""What an update contains, and the order law: `messages` confirm nothing that is not saved.

Messages that do so are in `messages_after_save` (paper 5.1, Figure 2; thesis 10.2.1). The network
compares every message that leaves with its sender's disk. These tests go through the cases one by
one.
"""

from __future__ import annotations

from collections.abc import Callable

import pytest

from raftd.raft.messages import (
    AppendEntriesResponse,
    Message,
    RequestVoteRequest,
    RequestVoteResponse,
)
from raftd.raft.persistent import HardState
from raftd.raft.state import Role, Settings
from raftd.raft.update import Update
from tests.raftd.raft import rpcs
from tests.raftd.raft.lone import FIVE, THREE, in_role
from tests.raftd.raft.network import Network
from tests.raftd.raft.node import Node


def taken(network: Network, call: Callable[[Node], None]) -> Update:
    """The update of n1 after `call`, with its saves held back."""
    node = network["n1"]
    node.held.add("save")
    call(node)
    network.settle("n1")
    return node.updates[-1]


def receive(network: Network, message: Message) -> Callable[[Node], None]:
    def call(node: Node) -> None:
        node.owed["n2", message.request_id] += 1
        node.running.receive(network.now, "n2", message)

    return call


def test_an_update_without_changes_is_empty() -> None:
    network = in_role(Role.FOLLOWER, log=[1])
    update = taken(network, lambda node: None)
    assert update.messages == update.messages_after_save == ()
    assert not update.needs_save
    assert update.notes == ()


def test_notes_for_debugging_are_made_only_on_request() -> None:
    network = in_role(Role.FOLLOWER)
    call = receive(network, rpcs.append(3, 0, 0, [3], leader_commit=1))
    assert [note.level for note in taken(network, call).notes] == ["info", "debug"]
    network = in_role(Role.FOLLOWER)
    network["n1"].running.set_details(False)
    assert [note.level for note in taken(network, call).notes] == ["info"]


def test_an_update_does_not_repeat_the_work_of_the_previous_one() -> None:
    network = in_role(Role.FOLLOWER)
    first = taken(network, receive(network, rpcs.append(3, 0, 0, [3])))
    second = taken(network, lambda node: None)
    assert (first.hard_state, len(first.entries)) == (HardState(3), 1)
    assert (second.hard_state, second.entries, second.messages_after_save) == (None, (), ())


@pytest.mark.parametrize(
    "message",
    [
        rpcs.vote(3),
        rpcs.append(3),
        rpcs.append(1, 0, 0, [1]),
        rpcs.vote(1),
        rpcs.timeout_now(3),
    ],
    ids=["vote in a new term", "a new term", "an entry", "vote in this term", "timeout now"],
)
def test_messages_about_unsaved_state_wait_for_the_save(message: Message) -> None:
    """pitfalls 2 and 38"""
    network = in_role(Role.FOLLOWER)
    update = taken(network, receive(network, message))
    assert update.messages == ()
    assert update.messages_after_save != ()
    assert update.needs_save


@pytest.mark.parametrize(
    "message",
    [rpcs.vote(0), rpcs.append(0), rpcs.append(1, 1, 1), rpcs.vote(2, 9, 9, pre_vote=True)],
    ids=["stale vote", "stale append", "a heartbeat", "a pre-vote"],
)
def test_messages_about_saved_state_are_sent_immediately(message: Message) -> None:
    network = in_role(Role.FOLLOWER, log=[1])
    network.inject("n2", "n1", rpcs.append(1))
    network.sleep(5)
    update = taken(network, receive(network, message))
    assert update.messages_after_save == ()
    assert len(update.messages) == 1
    assert not update.needs_save


def test_a_refusal_waits_too_while_its_term_is_unsaved() -> None:
    """A refusal that contains a term confirms this term."""
    network = in_role(Role.FOLLOWER, log=[1])
    first = taken(network, receive(network, rpcs.vote(5)))
    second = taken(network, receive(network, rpcs.append(2)))
    assert first.messages == second.messages == ()
    (out,) = second.messages_after_save
    assert isinstance(out.message, AppendEntriesResponse)
    assert (out.message.success, out.message.term) == (False, 5)


def test_a_leader_sends_entries_while_it_saves_them() -> None:
    """10.2.1: "the leader can write to its disk in parallel with replicating to the followers and
    them writing to their disks"."""
    network = Network(THREE)
    network.elect("n1")
    update = taken(network, lambda node: node.running.propose(network.now, [b"x"]) and None)
    assert len(update.entries) == 1
    assert {out.to for out in update.messages} == {"n2", "n3"}
    assert update.messages_after_save == ()


def test_a_leader_counts_itself_only_for_what_it_has_saved() -> None:
    """10.2.1: its own disk is only one of the majority."""
    network = Network(THREE)
    network.elect("n1")
    network["n1"].held.add("save")
    network.propose("n1", b"x")
    network.deliver_all(only=lambda packet: "n3" not in {packet.sender, packet.to})
    assert network["n1"].state.commit_index == 1
    network.release("n1")
    assert network["n1"].state.commit_index == 2


def test_a_majority_without_the_leader_commits() -> None:
    """10.2.1: "the leader may even commit an entry before it has been written to its own disk, if a
    majority of followers have written it to their disks; this is still safe". It applies it only
    once it has it."""
    network = Network(FIVE)
    network.elect("n1")
    network["n1"].held.add("save")
    network.propose("n1", b"x")
    network.deliver_all()
    assert network["n1"].state.commit_index == 2
    assert network["n1"].commit_index == 1
    assert network["n1"].commands == []
    network.release("n1")
    assert network["n1"].commands == [b"x"]


def test_unsaved_entries_are_not_evicted_from_memory() -> None:
    """Even if it is committed: no disk could provide it for a slow follower. pitfall 33"""
    network = Network(FIVE, settings=Settings(tail_bytes=0))
    network.elect("n1")
    node = network["n1"]
    node.held.add("save")
    network.isolate("n5")
    network.propose("n1", b"x")
    network.deliver_all()
    assert node.state.commit_index == 2
    network.heal()
    network.heartbeat("n1")
    network.heartbeat("n1")
    assert network["n5"].state.log.last_index == 2
    assert node.state.log.entry(2) is not None
    network.release("n1")
    assert node.state.log.entry(2) is None


def test_a_leader_that_crashes_before_its_save_loses_nothing_committed() -> None:
    """Thesis 10.2.1: the followers commit an entry that the leader never saves."""
    network = Network(FIVE)
    network.elect("n1")
    network["n1"].held.add("save")
    network.propose("n1", b"x")
    network.deliver_all()
    network.restart("n1")
    network["n1"].held.clear()
    assert network["n1"].durable.last_index == 1
    network.elect("n3")
    network.heartbeat("n3")
    network.heartbeat("n3")
    assert all(node.commands == [b"x"] for node in network.up)


def test_a_follower_applies_only_what_it_has_saved() -> None:
    network = in_role(Role.FOLLOWER)
    node = network["n1"]
    node.held.add("save")
    network.inject("n2", "n1", rpcs.append(1, 0, 0, [1, 1], leader_commit=2))
    assert node.state.commit_index == 2
    assert node.updates[-1].commit_index == 0
    network.release("n1")
    assert len(node.applied) == 2


def test_several_updates_may_be_waiting_to_be_saved() -> None:
    """Each save releases what waits for it, in order."""
    network = in_role(Role.FOLLOWER)
    node = network["n1"]
    node.held.add("save")
    for index in range(3):
        network.inject("n2", "n1", rpcs.append(1, index, int(index > 0), [1]))
    seen = []
    while node.waiting:
        network.save("n1")
        seen.append([message.match_index for message in network.sent(AppendEntriesResponse)])
    assert seen[:3] == [[1], [1, 2], [1, 2, 3]]


def test_many_calls_share_one_update() -> None:
    """Group commit: one save for all calls, and every response waits for it, in order."""
    network = in_role(Role.FOLLOWER)
    node = network["n1"]
    node.held.add("update")
    for index in range(3):
        network.inject("n2", "n1", rpcs.append(1, index, int(index > 0), [1]))
    network.sleep(5)
    network.inject("n3", "n1", rpcs.vote(4, 9, 1))
    network.inject("n3", "n1", rpcs.append(4, 1, 1, [4]))
    network.release("n1")
    update = next(update for update in node.updates if update.needs_save)
    assert update.hard_state == HardState(4, "n3")
    assert [(entry.index, entry.term) for entry in update.entries] == [(1, 1), (2, 4)]
    assert update.messages == ()
    assert [out.message.term for out in update.messages_after_save] == [1, 1, 1, 4, 4]
    assert sum(update.needs_save for update in node.updates) == 1


def test_a_save_of_an_older_vote_does_not_elect() -> None:
    """There are two elections during one save. Only the newest vote counts, when it is saved."""
    network = in_role(Role.FOLLOWER)
    node = network["n1"]
    node.held.add("save")
    network.inject("n2", "n1", rpcs.timeout_now(1))
    network.inject("n2", "n1", rpcs.append(2))
    network.inject("n2", "n1", rpcs.timeout_now(2))
    assert (node.state.role, node.state.hard_state) == (Role.CANDIDATE, HardState(3, "n1"))
    for _ in range(2):
        assert node.state.votes == {}
        network.save("n1")
    assert node.state.votes == {}
    network.release("n1")
    assert node.state.votes == {"n1": True}


def test_a_crash_before_the_save_loses_only_unconfirmed_state() -> None:
    """pitfall 2: nothing was confirmed, so nothing is lost."""
    network = in_role(Role.FOLLOWER, log=[1])
    node = network["n1"]
    node.held.add("save")
    network.inject("n2", "n1", rpcs.append(5, 1, 1, [5, 5]))
    network.inject("n3", "n1", rpcs.vote(6, 9, 9))
    assert network.wire == []
    network.restart("n1")
    assert (node.state.hard_state, node.state.log.last_index) == (HardState(1), 1)


def test_a_restart_after_a_partial_save_finds_the_saved_prefix() -> None:
    """A torn write: only the first of three entries is saved."""
    network = in_role(Role.FOLLOWER)
    node = network["n1"]
    node.held.add("save")
    network.inject("n2", "n1", rpcs.append(4, 0, 0, [4, 4, 4]))
    node.save_partly(1)
    network.restart("n1")
    assert (node.state.hard_state, node.state.log.last_index) == (HardState(4), 1)


def test_requests_for_votes_wait_for_the_candidates_own_vote() -> None:
    network = in_role(Role.PRE_CANDIDATE)
    answer = RequestVoteResponse(2, True, 1, pre_vote=True)
    update = taken(network, lambda node: node.running.receive(network.now, "n2", answer))
    assert update.messages == ()
    assert [type(out.message) for out in update.messages_after_save] == [RequestVoteRequest] * 2

"""Rules for promises that no story of the simulation reaches."""

from raftd.raft import promises
from raftd.raft.state import Role
from tests.raftd.raft.lone import in_role


def test_a_promise_counts_only_in_its_own_term():
    """Meanwhile this server may have voted for a candidate that lacks the entry (Figure 8)."""
    state = in_role(Role.FOLLOWER, log=[1, 1])["n1"].state
    promises.hear(state, 1, 2)
    state.current_term = 2
    promises.follow(state)
    assert state.commit_index == 0
    state.current_term = 1
    promises.follow(state)
    assert state.commit_index == 2


def test_a_leader_promises_nothing_to_a_non_member():
    network = in_role(Role.LEADER)
    raft = network["n1"].running
    assert raft.promise("n2", 1)
    assert not raft.promise("stranger", 1)

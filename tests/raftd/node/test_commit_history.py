"""The commit index that every voter should have reached, as leaders and followers see it."""

import pytest

from raftd.node.commit_history import MAX_LAG_S, CommitHistory
from raftd.raft.state import Role, Settings
from tests.raftd.raft.lone import in_role


def new_leader():
    """Return a leader that has inherited three entries, and knows of no commit yet."""
    state = in_role(Role.LEADER, log=[1, 1, 1])["n1"].state
    state.commit_index = 0
    assert state.term_start_index == 4
    return state


def follower(*, commit_index, leader_commit):
    """Return a follower in term 2, which began with entry 2. It has heard its leader at time 0."""
    state = in_role(Role.FOLLOWER, log=[1, 2, 2])["n1"].state
    state.leader = "n2"
    state.last_leader_contact = 0.0
    state.commit_index = commit_index
    state.leader_commit = leader_commit
    return state


def test_a_new_leader_counts_inherited_entries_as_committed():
    history = CommitHistory(new_leader())
    assert history.due_index(0) == 3
    history.record(0)
    assert history.due_index(1) == 3


def test_a_leader_counts_its_own_entries_once_they_are_committed():
    state = new_leader()
    state.commit_index = 4
    assert CommitHistory(state).due_index(0) == 4


@pytest.mark.parametrize(("own", "leaders", "due"), [(2, 9, 9), (3, 2, 3)])
def test_a_follower_uses_the_highest_commit_index_that_it_knows(own, leaders, due):
    assert CommitHistory(follower(commit_index=own, leader_commit=leaders)).due_index(0) == due


def test_a_follower_does_not_trust_a_leader_that_has_committed_nothing_in_its_term():
    assert CommitHistory(follower(commit_index=1, leader_commit=1)).due_index(0) is None


def test_a_follower_does_not_trust_the_commit_index_of_a_silent_leader():
    assert CommitHistory(follower(commit_index=2, leader_commit=2)).due_index(3) is None


@pytest.mark.parametrize(("election_timeout", "window"), [((1, 2), MAX_LAG_S), ((8, 16), 8)])
def test_the_oldest_sample_in_the_window_is_due(election_timeout, window):
    state = new_leader()
    state.settings = Settings(election_timeout=election_timeout)
    history = CommitHistory(state)
    for now in range(20):
        state.commit_index = 100 + now
        history.record(now)
        assert history.due_index(now) == 100 + max(0, now - window)
    assert history.due_index(21) == 121 - window
    assert len(history._samples) == window + 1


def test_outdated_samples_do_not_hide_a_lag():
    state = new_leader()
    history = CommitHistory(state)
    history.record(0)
    state.commit_index = 50
    assert history.due_index(MAX_LAG_S + 1) == 50


def test_after_a_time_without_a_leader_the_first_known_commit_index_is_due():
    state = follower(commit_index=2, leader_commit=2)
    history = CommitHistory(state)
    history.record(10)
    for now, leader_commit in ((11, 7), (12, 8)):
        state.last_leader_contact = now
        state.leader_commit = leader_commit
        history.record(now)
    assert history.due_index(12) == 7

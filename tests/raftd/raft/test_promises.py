"""Rules for promises that no story of the simulation reaches."""

import pytest

from raftd.raft import promises
from raftd.raft.progress import Mode
from raftd.raft.state import PendingRead, Role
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


def test_only_a_voter_that_keeps_up_can_expect_a_promise():
    state = in_role(Role.LEADER)["n1"].state
    progress = state.progress["n2"]
    progress.mode = Mode.REPLICATE
    progress.paused = False
    assert promises.expect(state, "n2")
    assert (progress.awaited, state.pacing.for_entries) == (state.log.last_index, ("n2",))
    assert not promises.expect(state, "stranger")
    for mode, paused, commit_index in (
        (Mode.PROBE, False, 1),
        (Mode.REPLICATE, True, 1),
        (Mode.REPLICATE, False, 1_000_000),
    ):
        progress.mode = mode
        progress.paused = paused
        state.commit_index = commit_index
        assert not promises.expect(state, "n2")


@pytest.mark.parametrize("peer", ["n2", "n3"])
@pytest.mark.parametrize(
    ("promised", "promised_before_read", "reported_id", "is_witness", "is_accounted_for"),
    [
        (2, 2, 9, False, False),
        (2, 2, 10, False, True),
        (2, 2, 9, True, True),
        (1, 2, 9, False, True),
        (2, 1, 9, False, True),
    ],
)
def test_a_read_waits_for_an_open_promise_only_until_its_holder_has_reported(
    *, peer, promised, promised_before_read, reported_id, is_witness, is_accounted_for
):
    """The read does not wait for the commit, which a hanging disk could delay indefinitely."""
    state = in_role(Role.LEADER)["n1"].state
    state.commit_index = 1
    state.progress[peer].promised = promised
    state.progress[peer].reported_id = reported_id
    witness = peer if is_witness else ""
    read = PendingRead(1, 1, required_id=10, witness=witness, promised=promised_before_read)
    assert promises.is_accounted_for(state, read) == is_accounted_for

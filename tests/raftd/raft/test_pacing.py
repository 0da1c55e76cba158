"""A busy leader sends at once only to the followers that a majority needs."""

import pytest

from raftd.raft import pacing
from raftd.raft.messages import AppendEntriesRequest
from tests.raftd.raft.idle import quiet
from tests.raftd.raft.lone import FIVE, THREE


def busy(members=THREE):
    network = quiet(members)
    network.propose("n1", b"x")
    network.read("n1")
    assert receivers(network) == list(members[1:]), "a quiet leader sends to all"
    network.deliver_all()
    return network


def receivers(network):
    return [name for name in network.nodes if network.sent(AppendEntriesRequest, to=name)]


@pytest.mark.parametrize(("members", "preferred"), [(THREE, ["n2"]), (FIVE, ["n2", "n3"])])
def test_followers_outside_the_majority_get_one_batch_after_a_pause(members, preferred):
    network = busy(members)
    for _ in range(5):
        network.propose("n1", b"x")
        network.read("n1")
        assert receivers(network) == preferred
        network.deliver_all()
    assert (network["n1"].state.commit_index, network["n1"].state.reads) == (7, [])
    assert network["n1"].deadline == pytest.approx(network.now + network.settings.batch_pause)
    network.tick("n1")
    (batch,) = network.sent(AppendEntriesRequest, to=members[-1])
    assert len(batch.entries) == 5


@pytest.mark.parametrize(
    "payloads", [[b"x"] * pacing.MAX_HELD_ENTRIES, [bytes(pacing.MAX_HELD_BYTES)]], ids=len
)
def test_a_full_batch_is_sent_without_the_pause(payloads):
    network = busy()
    network.propose("n1", *payloads)
    assert receivers(network) == ["n2", "n3"]


def test_the_target_of_a_transfer_gets_entries_without_the_pause():
    network = busy()
    network.propose("n1", b"x")
    network.transfer("n1", "n3")
    network.deliver_all()
    assert network.leaders == ["n3"]


def test_a_leader_with_a_slow_disk_commits_with_both_followers():
    network = busy()
    network["n1"].held.add("save")
    network.propose("n1", b"x")
    network.deliver_all()
    assert network["n1"].state.commit_index == 2
    network.run(0.02)
    assert network["n1"].state.commit_index == 3

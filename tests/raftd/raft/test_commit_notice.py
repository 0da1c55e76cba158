"""Followers learn of a commit without a heartbeat, and a busy leader sends nothing more for it."""

from raftd.raft.commit_notice import notify_followers
from raftd.raft.messages import AppendEntriesRequest
from tests.raftd.raft.idle import quiet


def commits(network):
    return [node.state.commit_index for node in network.up]


def test_followers_of_an_idle_leader_learn_of_a_commit_as_soon_as_they_have_the_entry():
    network = quiet()
    network.propose("n1", b"x")
    network.deliver_all(only=lambda packet: packet.to != "n3")
    assert commits(network) == [2, 2, 1]
    network.deliver_all()
    assert commits(network) == [2, 2, 2]


def test_only_the_first_and_last_write_of_a_burst_cause_a_commit_notice():
    network = quiet()
    notices = 0
    for _ in range(20):
        network.sleep(0.002)
        network.propose("n1", b"x")
        for packet in network.packets():
            message = packet.message
            notices += isinstance(message, AppendEntriesRequest) and not message.entries
            network.deliver(packet)
    assert (notices, commits(network)[:2]) == (2, [21, 20])
    network.run(0.02)
    assert commits(network) == [21, 21, 21]


def test_a_follower_with_waiting_clients_gets_each_promise_only_once():
    network = quiet()
    progress = network["n1"].state.progress["n2"]
    progress.hurried_until = network.now + 60
    network.propose("n1", b"x")
    assert progress.promised == 2
    notify_followers(network["n1"].state, network.now)
    assert not network["n1"].state.messages

"""Followers learn of a commit without a heartbeat, and a busy leader sends nothing more for it."""

from raftd.raft.messages import AppendEntriesRequest
from tests.raftd.raft.idle import quiet


def commits(network):
    return [node.state.commit_index for node in network.up]


def test_a_quiet_cluster_knows_at_once_and_a_slow_follower_when_it_has_the_entry():
    network = quiet()
    network.propose("n1", b"x")
    network.deliver_all(only=lambda packet: packet.to != "n3")
    assert commits(network) == [2, 2, 1]
    network.deliver_all()
    assert commits(network) == [2, 2, 2]


def test_of_writes_in_a_row_only_the_first_and_the_last_cost_a_message():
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

"""A cluster whose leader has nothing left to send."""

from raftd.raft.state import Settings
from tests.raftd.raft.lone import THREE
from tests.raftd.raft.network import Network


def quiet(members=THREE):
    network = Network(members, settings=Settings())
    network.elect("n1")
    network.heartbeat("n1")
    return network

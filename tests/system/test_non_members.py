"""Nodes that are not members use the protocol between nodes, over real connections."""

from __future__ import annotations

from raftd.config.credentials import Credentials
from raftd.wire import codec
from raftd.wire.client_messages import FailedResponse, RefusedResponse
from raftd.wire.codec import Envelope
from tests.raftd.node.stranger_requests import LATER, questions
from tests.raftd.transport.requester import Requester
from tests.support.certificates import needs_openssl, of
from tests.support.daemons.cluster import STEADY, Cluster
from tests.support.daemons.node import Node
from tests.system.certified import encrypted, issue
from tests.system.members import change


def assert_refused(node: Node, name: str, credentials: Credentials | None = None) -> None:
    """Check that `node` refuses every request of `name`, and does not adopt their term."""
    before = node.wait_until_up()
    with Requester(node.settings["listen"], credentials) as requester:
        for message in questions():
            cluster_id = bytes.fromhex(before["cluster_id"])
            envelope = Envelope(cluster_id, name, LATER, 1 << 32 | 5, node.name, message)
            answer = codec.decode(requester.call(codec.encode(envelope))).message
            assert isinstance(answer, RefusedResponse | FailedResponse), (message, answer)
    after = node.wait_until_up()
    assert after["leader"] != name
    assert after["term"] < 100, "the requests have term 100"


def test_a_single_node_refuses_every_request_of_a_non_member() -> None:
    with Cluster(1).start() as cluster:
        assert_refused(cluster["node1"], "x")
        cluster.wait_until_writable(cluster["node1"])


@needs_openssl
def test_a_removed_member_is_refused_though_its_certificate_is_good() -> None:
    with Cluster(3, addresses=encrypted(), **STEADY) as cluster:
        place = issue(cluster)
        cluster.start()
        leader = cluster.wait_for_leader()
        gone, other = cluster.others(leader)
        change(cluster, "remove", gone.name)
        gone.kill()
        for node in (leader, other):
            assert_refused(node, gone.name, of(place, gone.name))
        cluster.wait_until_writable(other)

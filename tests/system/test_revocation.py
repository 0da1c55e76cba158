"""All nodes reject the certificate of a removed member, without a restart."""

from __future__ import annotations

from raftd.config.credentials import Credentials
from tests.raftd.transport.requester import Requester
from tests.support.certificates import make, needs_openssl, of
from tests.support.daemons.cluster import Cluster
from tests.support.daemons.node import Node
from tests.support.waiting import wait_until
from tests.system.certified import encrypted, issue
from tests.system.members import change

pytestmark = needs_openssl


def gets_in(node: Node, credentials: Credentials) -> bool:
    """True if `node` accepts a connection with these credentials."""
    try:
        Requester(node.settings["listen"], credentials).close()
    except OSError:
        return False
    return True


def test_all_nodes_reject_a_revoked_certificate_before_and_after_a_restart() -> None:
    with Cluster(3, addresses=encrypted()) as cluster:
        place = issue(cluster)
        cluster.start()
        leader = cluster.wait_for_leader()
        gone, other = cluster.others(leader)
        stolen = of(place, gone.name)
        change(cluster, "remove", gone.name)
        assert gets_in(leader, stolen)
        assert gets_in(other, stolen)

        make(place, "--revoke", gone.name)
        with other.client() as client:
            client.call("Node.RevokeCertificates", revoked=(place / "crl.pem").read_text())
        wait_until(lambda: not gets_in(leader, stolen), f"{leader.name} refuses it")
        wait_until(lambda: not gets_in(other, stolen), f"{other.name} refuses it")
        cluster.wait_until_writable(leader, "a", "1")
        cluster.wait_until_writable(other, "b", "2")

        gone.kill()
        for node in (leader, other):
            node.stop()
        for node in (leader, other):
            node.start()
            assert not gets_in(node, stolen), "not for a moment"
        cluster.wait_until_writable(other, "c", "3")

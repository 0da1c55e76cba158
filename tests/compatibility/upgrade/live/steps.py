"""Steps that several tests share."""

from contextlib import contextmanager
from random import Random

from tests.compatibility.upgrade import site
from tests.compatibility.upgrade.elections import despite_elections
from tests.compatibility.upgrade.releases import CURRENT, NOT_NOW, install, raftctl, run
from tests.compatibility.upgrade.scenarios import cluster_of, write
from tests.raftd.etcd.clients import url_of
from tests.support.daemons.cluster import free_port
from tests.support.waiting import wait_until


@contextmanager
def encrypted(release):
    """Three nodes with the certificates that this release makes."""
    addresses = {f"node{n}": f"tls+tcp://127.0.0.1:{free_port()}" for n in (1, 2, 3)}
    with cluster_of(release, 3, addresses=addresses) as cluster:
        place = cluster.directory / "tls"
        run(release, cluster["node1"], "raftd", "certificates", "--directory", place, *addresses)
        for node in cluster:
            (node.directory / "tls").symlink_to(place)
        yield cluster.start()


def restart(cluster, node, release):
    node.stop()
    install(release, node)
    cluster.start()


def upgrade_offline(cluster):
    """Stop all nodes, and then start them with the current release."""
    for node in cluster.running:
        node.stop()
    install(CURRENT, *cluster)
    cluster.start()


def transfer_leadership(release, node):
    raftctl(release, node, f"leader transfer {node.name}", repeat_on=NOT_NOW)


def lead_and_serve(release, cluster, leader):
    """With this leader, each node serves the client of `site` and the commands of the release."""
    transfer_leadership(release, leader)
    cluster.wait_for_leader()
    for node in cluster:
        site.check_client(cluster.directory, url_of(node))
        write(release, node, Random(node.name), rounds=2)
        wait_for_all_reports(node)


def wait_for_all_reports(node):
    """After a restart or a new key, a connection may still be missing."""

    def has_all():
        with node.client(timeout=60) as client:
            members = client.status(8000)["members"]
            records = despite_elections(client.call, "Node.GetEvents", timeout_ms=8000)["records"]
        is_missing = any(each.get("missing") for each in records)
        return all(each["reachable"] for each in members) and not is_missing

    wait_until(has_all, f"{node.name} gets the status and the events of all members")

"""Clusters of real processes that encrypt their connections."""

from __future__ import annotations

import shutil
import socket
from pathlib import Path

import pytest

from tests.support.certificates import client_of, make, needs_openssl
from tests.support.daemons.client import CallError
from tests.support.daemons.cluster import STEADY, Cluster, free_port
from tests.support.daemons.load import read_back
from tests.support.daemons.node import Node
from tests.support.history import Recorder
from tests.support.waiting import wait_until
from tests.system.certified import encrypted, issue

pytestmark = needs_openssl


def test_an_encrypted_cluster_survives_its_leader_and_rejects_a_foreign_ca() -> None:
    with Cluster(3, addresses=encrypted()) as cluster:
        place = issue(cluster)
        cluster.start()
        first = cluster.wait_for_leader()
        cluster.wait_until_writable(first, "a", "1")
        first.kill()
        second = cluster.wait_for_leader()
        cluster.wait_until_writable(second, "b", "2")
        first.start()
        cluster.wait_until_converged()
        first.kill()

        # With a certificate from another authority, the same node can reach nobody.
        make(place / "foreign", first.name)
        good = first.directory / "tls"
        good.rename(first.directory / "good")
        shutil.copytree(place / "foreign", good)
        first.start()
        first.wait_until_up()
        cluster.wait_until_writable(second, "c", "3")
        assert first.wait_until_up()["leader"] is None
        wait_until(
            lambda: (
                "is not trusted by this node" in str(_problem(second, first.name))
                and "is not trusted by this node" in str(_problem(first, second.name))
            ),
            "both say why",
        )
        assert first.log_indexes().stop < second.log_indexes().stop
        first.kill()
        shutil.rmtree(good)
        (first.directory / "good").rename(good)
        first.start()
        cluster.wait_until_converged()
        assert read_back(first, ["a", "b", "c"], Recorder()) == {"a": "1", "b": "2", "c": "3"}


def _problem(node: Node, name: str) -> object:
    """The problem that `node` reports for the member `name`."""
    return node.member(name).get("problem")


def test_a_node_without_its_certificates_exits_with_the_reason() -> None:
    with Cluster(3, addresses=encrypted()) as cluster:
        node = cluster["node1"]
        node.start()
        node.wait_for_exit(78)
        assert f"{node.directory}/tls/ca.pem: cannot be read (No such file" in node.log
        assert not node.data.exists(), "before anything else is done"


def test_renewed_certificates_need_no_restart() -> None:
    """If the new certificate is unusable, the node refuses it and keeps the old certificate."""
    with Cluster(3, addresses=encrypted()) as cluster:
        place = issue(cluster)
        cluster.start()
        node, other = cluster["node1"], cluster["node2"]
        cluster.wait_until_writable(node, "a", "1")
        before = _serial_number(node, place)
        make(place, "--renew", node.name)
        shutil.copy(place / "node1.pem", node.directory / "tls")
        with node.client() as client, pytest.raises(CallError) as refused:
            client.call("Node.Reload")
        reason = refused.value.parameters["reason"]
        assert "keeping the old certificates: " in reason
        assert "node1.key: does not match " in reason
        assert _serial_number(node, place) == before
        shutil.copy(place / "node1.key", node.directory / "tls")
        with node.client() as client:
            client.call("Node.Reload")
        wait_until(
            lambda: _serial_number(node, place) not in {before, None}, "it shows the new one"
        )
        cluster.wait_until_writable(node, "b", "2")
        cluster.wait_until_writable(other, "c", "3")


def _serial_number(node: Node, place: Path) -> object:
    """The serial number of the certificate that `node` shows now, or None."""
    port = int(node.settings["listen"].rpartition(":")[2])
    try:
        with (
            socket.create_connection(("127.0.0.1", port), timeout=10) as plain,
            client_of(place, "node3").wrap_socket(plain, server_hostname=node.name) as stream,
        ):
            return (stream.getpeercert() or {})["serialNumber"]
    except OSError:
        return None


def test_a_running_cluster_becomes_encrypted_one_node_after_the_other() -> None:
    with Cluster(3, tls={}, **STEADY) as cluster:
        issue(cluster)
        cluster.start()
        cluster.wait_until_writable(cluster["node1"], "a", "1")
        cluster.wait_until_converged()
        for node in cluster:
            address = f"tls+tcp://127.0.0.1:{free_port()}"
            with cluster.wait_for_leader().client() as client:  # other nodes may not reach it now
                report = client.call(
                    "Node.ChangeMembers", action="set_address", name=node.name, address=address
                )["report"]
            assert report["refused"] is None
            node.stop()
            node.settings["listen"] = address
            node.start()
            cluster.wait_until_writable(node, "last", node.name)
            cluster.wait_until_converged()  # so the leader reaches it, as the next change demands
        leader = cluster.wait_for_leader()
        addresses = [each["address"] for each in leader.wait_until_up()["members"]]
        assert all(address.startswith("tls+tcp://") for address in addresses)
        assert read_back(leader, ["last"], Recorder()) == {"last": "node3"}

"""A single node, as the package configures it: no other node can connect until one is added."""

from __future__ import annotations

import tomllib

import pytest

from tests.support.daemons.client import CallError
from tests.support.daemons.cluster import STEADY, Cluster, free_port
from tests.support.daemons.load import read_back
from tests.support.daemons.node import Node, tcp_ports
from tests.support.history import Recorder
from tests.support.paths import REPOSITORY
from tests.system.members import add, change

SHIPPED = REPOSITORY / "etc" / "node1.toml"


def alone() -> Cluster:
    """One node, with the members from the package's configuration file."""
    cluster = Cluster(1)
    settings = cluster["node1"].settings
    settings["members"] = tomllib.loads(SHIPPED.read_text())["members"]
    for name in ("listen", "advertise", "allow_plaintext", "cluster"):
        del settings[name]
    return cluster


@pytest.mark.smoke
def test_a_single_node_opens_no_port() -> None:
    with alone().start() as cluster:
        cluster.wait_until_writable(cluster["node1"], "a", "1")
        assert tcp_ports(cluster["node1"].pid) == set()


def test_a_port_for_plaintext_stays_closed_until_that_is_allowed() -> None:
    with alone() as cluster:
        node = cluster["node1"]
        node.settings["members"] = {"node1": f"tcp://127.0.0.1:{free_port()}"}
        node.settings |= STEADY  # a write that takes an election timeout is a warning, too
        cluster.start()
        assert tcp_ports(node.pid) == set()
        assert node.log.count("warning") == 1
        assert "before `raftctl members add`, use tls+tcp://, or set allow" in node.log


def test_two_hosts_with_the_shipped_configuration_form_separate_clusters() -> None:
    with alone().start() as one, alone().start() as other:
        assert (
            one["node1"].wait_until_up()["cluster_id"]
            != (other["node1"].wait_until_up()["cluster_id"])
        )


def test_a_single_node_needs_an_address_before_another_member_is_added() -> None:
    with alone().start() as cluster:
        node = cluster["node1"]
        cluster.wait_until_writable(node, "a", "1")
        address = f"tcp://127.0.0.1:{free_port()}"
        expected = "node1 is not listening for other nodes: run `raftctl members set-address node1"
        _refuses_another(node, expected)
        assert change(cluster, "set_address", "node1", address=address)["refused"] is None
        _refuses_another(node, expected)
        node.stop()
        node.settings |= {"members": {"node1": address}, "allow_plaintext": True}
        cluster.start()
        second = add(cluster, "node2")
        assert read_back(second, ["a"], Recorder()) == {"a": "1"}

        del node.settings["allow_plaintext"]
        node.stop()
        for own in (address, ""):
            node.settings["members"] = {"node1": own}
            node.start()
            node.wait_for_exit(78)
            assert (
                "node1 needs an address, because the cluster has other members;"
                f' set node1 = "{address}"' in node.log_of_this_life
            )


def _refuses_another(node: Node, expected: str) -> None:
    address = f"tcp://127.0.0.1:{free_port()}"
    with node.client() as client, pytest.raises(CallError, match=expected) as error:
        client.call("Node.ChangeMembers", action="add", name="node2", address=address)
    assert error.value.name == "Refused"

"""Real nodes tell the cluster that they replace from their own, with and without TLS."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from raftd.client import Client, Refused
from raftd.workloads.keys import OLD_VOTERS
from tests.support.certificates import needs_openssl
from tests.support.daemons.cluster import Cluster
from tests.support.daemons.commands import raftctl, raftd
from tests.support.daemons.node import Node
from tests.support.daemons.restoring import digest, next_command, restore
from tests.support.waiting import wait_until
from tests.system.certified import encrypted, issue

REFUSAL = "a majority of the old cluster's voters still responds"


@pytest.fixture(params=["plaintext", "socket", pytest.param("ca", marks=needs_openssl)])
def cluster(request: pytest.FixtureRequest, tmp_path_factory) -> Iterator[Cluster]:
    addresses = None
    if request.param == "ca":
        addresses = encrypted()
    elif request.param == "socket":
        directory = tmp_path_factory.mktemp("peers")
        addresses = {f"node{number}": f"ipc://{directory}/{number}" for number in (1, 2, 3)}
    with Cluster(3, addresses=addresses) as cluster:
        if request.param == "ca":
            issue(cluster)
        yield cluster.start()


def codes(node: Node) -> set[str]:
    return {finding["code"] for finding in (node.status() or {}).get("findings", [])}


def test_a_recovered_node_waits_for_the_old_majority_to_stop(cluster: Cluster) -> None:
    one, two, three = cluster
    cluster.wait_until_converged()
    three.stop()
    assert REFUSAL in raftd("recover", three.data, status=64)
    assert "refused a message" not in one.log + two.log

    plan = digest(raftd("recover", three.data, "--force", status=64))
    raftd("recover", three.data, "--force", "--yes", plan)
    three.start()
    wait_until(lambda: "old-cluster-running" in codes(three), "it sees the old cluster")
    with Client(three.socket) as program, pytest.raises(Refused, match="the old cluster"):
        program.session()
    one.stop()
    wait_until(lambda: "old-cluster-running" not in codes(three), "the majority is gone")
    assert "restore-waiting" in codes(three)


def test_restored_nodes_are_not_taken_for_the_old_ones(cluster: Cluster, tmp_path: Path) -> None:
    one, two, three = cluster
    backup = tmp_path / "backup"
    raftctl(one, "snapshot", "save", backup)
    three.stop()
    shutil.rmtree(three.data)
    first = ("restore", backup, "--config", three.config)
    assert REFUSAL in raftd(*first, status=64)
    assert REFUSAL in raftd(*first, "--first-index", 10**13, status=64)

    for node in (one, two):
        node.stop()
        shutil.rmtree(node.data)
    command = next_command(restore(one, ["restore", str(backup)]))
    restore(two, command)
    for node in (one, two):
        node.start()
    cluster.wait_until_writable(one)
    assert REFUSAL in raftd(*first, status=64), "without the first index, it would be a third"
    restore(three, command)
    three.start()
    cluster.wait_until_converged()
    wait_until(lambda: OLD_VOTERS not in raftctl(three, "kv", "range", "raftd/"), "it is deleted")
    assert "a majority of the cluster that it replaces" not in cluster.logs()

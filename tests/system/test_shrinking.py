"""Runs the commands of the runbook "Shrink the database file" on real nodes."""

from __future__ import annotations

import re
import subprocess

from tests.support.daemons.cluster import STEADY, Cluster
from tests.support.daemons.commands import raftctl
from tests.support.daemons.node import Node
from tests.support.paths import REPOSITORY
from tests.support.waiting import wait_until
from tests.system.filling import fill

PAGE = (REPOSITORY / "docs/troubleshooting/runbooks.md").read_text()
RUNBOOK = PAGE.split("\n## Shrink the database file\n")[1].split("\n## ")[0]
LIMITS = {"history_bytes": 1 << 20}


def used(node: Node) -> int:
    files = *node.data.glob("state/kv.db*"), *node.data.glob("snapshots/*")
    return sum(file.stat().st_size for file in files)


def delete_much(node: Node) -> dict[str, tuple[str, int]]:
    """Return the remaining keys, once the deleted values have left the history."""
    fill(node, 20)
    fill(node, 24, 500_000, "big/")
    raftctl(node, "snapshot", "take")
    raftctl(node, "kv", "delete", "--prefix", "big/")
    wait_until(lambda: not raftctl(node, "kv", "history", "big/", "-n", 1), "it is trimmed")
    with node.client() as client:
        return client.items("key")


def verify(node: Node, items: dict[str, tuple[str, int]]) -> None:
    assert used(node) < 2 << 20
    with node.client() as client:
        assert client.items("key") == items
        client.put("after", node.name)


def test_each_member_shrinks_without_a_restart():
    steps = re.findall(
        r"^\d\. (If this node is the leader)?.*?`raftctl (.*?)`", RUNBOOK, re.MULTILINE
    )
    with Cluster(3, limits=LIMITS, check_interval_ms=200, **STEADY).start() as cluster:
        leader = cluster.wait_for_leader()
        items = delete_much(leader)
        for node in leader, *cluster.others(leader):
            assert used(node) > 10 << 20
            for only_leader, command in steps:
                if cluster.wait_for_leader() is node or not only_leader:
                    raftctl(node, *command.split())
            verify(node, items)
        cluster.wait_until_converged()
        assert not re.search("diverged|deleted", cluster.logs())


def test_a_single_node_shrinks(tmp_path):
    with Cluster(1, limits=LIMITS).start() as cluster:
        node = cluster.wait_for_leader()
        items = delete_much(node)
        assert used(node) > 10 << 20
        script = RUNBOOK.split("```sh\n")[1].split("```")[0]
        for line in script.replace("/var/backups", str(tmp_path)).splitlines():
            match line.split():
                case ["raftctl", *words]:
                    raftctl(node, *words)
                case ["systemctl", action, "raftd@node3"]:
                    getattr(node, action)()
                case [*words, path]:
                    assert path.startswith("/var/lib/raftd/node3/")
                    subprocess.run([*words, node.data / path.split("node3/")[1]], check=True)
        cluster.wait_until_writable(node)
        verify(node, items)

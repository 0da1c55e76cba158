"""A client fills the disks of real nodes, and the administrator follows the finding."""

from __future__ import annotations

import shlex
import subprocess
import sys

from tests.support.daemons.cluster import Cluster
from tests.support.suggested_commands import quoted_in
from tests.system.full_store import put_until_refused, use_small_disks


def run(node, command):
    program, *words = shlex.split(command)
    arguments = [sys.executable, "-m", program, "--socket", node.socket, *words]
    return subprocess.run(arguments, capture_output=True, text=True, check=True).stdout


def test_the_commands_of_the_finding_make_a_full_store_accept_puts_again(tmp_path):
    with Cluster(3) as cluster:
        use_small_disks(cluster)
        node = cluster.others(cluster.start().wait_for_leader())[0]
        cluster.wait_until_writable(node, "app/mode", "blue")
        assert put_until_refused(node).name == "Refused"
        run(node, f"raftctl snapshot save {tmp_path}/backup")

        (finding,) = (each for each in node.status()["findings"] if each["code"] == "store-full")
        assert "junk/0" in run(node, finding["command"])
        (delete,) = quoted_in(finding["cause"])
        run(node, delete.replace("PREFIX", "junk/"))
        cluster.wait_until_writable(node)
        assert run(node, "raftctl kv get app/mode").strip() == "blue"
        assert not any("disk full" in each.log or "No space" in each.log for each in cluster)

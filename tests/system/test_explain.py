"""`raftctl explain` identifies the fault that the test has injected into real nodes."""

from __future__ import annotations

import json
import subprocess
import sys
from contextlib import suppress

from tests.support.daemons.client import CallError, NoAnswer
from tests.support.daemons.cluster import STEADY, Cluster
from tests.support.waiting import wait_until
from tests.system.partitions import partitionable_cluster
from tests.system.small_disk import KIND, LIMITS, fill, mounted
from tests.system.tracing import Trace, require_strace


def raftctl(node, *arguments):
    command = [sys.executable, "-m", "raftctl", "--socket", str(node.socket), "--timeout", "60"]
    command += arguments
    return subprocess.run(command, capture_output=True, text=True, check=True).stdout


class Term:
    """The current term of a cluster, which a test ends."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.leader = cluster.wait_for_leader()
        self.others = cluster.others(self.leader)
        self.number = self.leader.wait_until_up()["term"]

    def wait_for_successor(self):
        wait_until(lambda: self.cluster.wait_for_leader(self.others) in self.others, "a successor")

    def ended_by(self, code):
        node = self.others[0]
        events = map(json.loads, raftctl(node, "events", "--since=1h", "-ojson").splitlines())
        terms = [each["term"] or 0 for each in events if each["kind"] == "leader"]
        term = min(each for each in terms if each > self.number)
        found = json.loads(raftctl(node, "explain", str(term), "-ojson"))
        assert (found["code"], found["nodes"][:1]) == (code, [self.leader.name]), found
        assert found["no_writes_ms"] is not None

    def comes_back(self):
        self.cluster.start()
        for node in self.cluster:
            wait_until(
                lambda node=node: all(
                    each["reachable"] for each in node.wait_until_up()["members"]
                ),
                "all answer",
            )


def test_explain_identifies_a_transfer_a_restart_a_kill_and_a_freeze():
    with Cluster(3, **STEADY).start() as cluster:
        first = Term(cluster)
        raftctl(first.leader, "leader", "transfer")

        term = Term(cluster)
        term.leader.stop()
        term.wait_for_successor()
        term.comes_back()
        term.ended_by("stopped")

        term = Term(cluster)
        term.leader.kill()
        term.wait_for_successor()
        term.ended_by("silent")
        term.comes_back()
        term.ended_by("killed")

        term = Term(cluster)
        term.leader.pause()
        term.wait_for_successor()
        term.leader.resume()
        term.comes_back()
        term.ended_by("frozen")

        cluster.kill_all()
        term.comes_back()
        first.ended_by("transfer")


def test_explain_identifies_two_way_and_one_way_partitions():
    with partitionable_cluster(**STEADY) as (cluster, network):
        for both_ways in (True, False):
            term = Term(cluster)
            for other in term.others:
                network.cut(other.name, term.leader.name)
                if both_ways:
                    network.cut(term.leader.name, other.name)
            term.wait_for_successor()
            term.leader.wait_for_log(f"has lost its quorum in term {term.number}")
            alone = raftctl(term.leader, "explain")
            assert "kept running, but lost its quorum" in alone
            network.heal()
            term.comes_back()
            term.ended_by("partition")


def test_explain_identifies_a_slow_a_full_and_a_failing_disk():
    require_strace()
    with Cluster(3, limits=LIMITS, **STEADY) as cluster:
        for node in cluster:
            cluster.belongings.enter_context(mounted(KIND, node.data, 24))
        term = Term(cluster.start())
        with Trace(term.leader, "fdatasync", "fdatasync:delay_exit=12000000"):
            write(term.leader, 1)
            term.wait_for_successor()
        term.leader.wait_for_log("accepts writes again")
        term.ended_by("disk-slow")

        term = Term(cluster)
        fill(term.leader.data / "filler")
        write(term.leader, 100)
        term.wait_for_successor()
        term.ended_by("disk-full")
        term.leader.kill()
        (term.leader.data / "filler").unlink()
        term.comes_back()
        term.ended_by("disk-full")

        term = Term(cluster)
        with Trace(term.leader, "fdatasync", "fdatasync:error=EIO"):
            write(term.leader, 1)
            term.leader.wait_for_exit(74)
        term.wait_for_successor()
        term.comes_back()
        term.ended_by("failed")


def write(node, count):
    with suppress(CallError, NoAnswer), node.client() as client:
        for _ in range(count):
            client.put("big", "x" * 40_000, 3000)

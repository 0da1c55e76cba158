"""Findings in a cluster of two releases, with the raftctl of each."""

import json
import subprocess

from tests.compatibility.upgrade import history
from tests.compatibility.upgrade.releases import CURRENT, V0_1_0B, V0_5_0, install, python
from tests.compatibility.upgrade.scenarios import cluster_of
from tests.support.waiting import wait_until


def raftctl(release, node, *words):
    command = python(release, node, "-m", "raftctl", "-o", "json", *words)
    return subprocess.run(**command, capture_output=True, check=False).stdout


def codes(node):
    return {each["code"] for each in json.loads(raftctl(CURRENT, node, "doctor"))["findings"]}


def test_findings_cover_the_nodes_and_jobs_of_0_1_0b():
    history.require(V0_1_0B)
    with cluster_of(CURRENT, 3) as cluster:
        new, old, third = cluster
        install(V0_1_0B, old)
        cluster.start().wait_until_writable(old)
        raftctl(V0_1_0B, old, "once", "report", "--every", "20h", "--", "false")
        wait_until(lambda: codes(new) >= {"versions-mixed", "job-failed"}, "both are found")
        wait_until(
            lambda: json.loads(raftctl(V0_1_0B, new, "status", "--check"))["state"] == "ok",
            "the old raftctl finds no fault",
        )
        third.kill()
        wait_until(lambda: codes(old) == {"member-down"}, "an old node's status is used")


def test_0_5_ignores_mutes():
    def state(release, node):
        return json.loads(raftctl(release, node, "doctor"))["state"]

    def mute_everything():
        for code in codes(new):
            raftctl(CURRENT, old, "mute", code)
        return state(CURRENT, new) == "ok"

    history.require(V0_5_0)
    with cluster_of(CURRENT, 3) as cluster:
        new, old, _ = cluster
        install(V0_5_0, old)
        cluster.start().wait_until_writable(old)
        wait_until(mute_everything, "the warnings are muted")
        wait_until(lambda: state(V0_5_0, new) == state(CURRENT, old) == "warning", "both warn")
        wait_until(lambda: "ignores mutes" in raftctl(CURRENT, old, "mute", "disk-low"), "a note")

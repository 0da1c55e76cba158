"""Findings and mutes in a mixed cluster, with the raftctl of each release."""

import json

from tests.compatibility.upgrade import history, maintenance
from tests.compatibility.upgrade.history import PREVIOUS
from tests.compatibility.upgrade.live.steps import restart
from tests.compatibility.upgrade.releases import CURRENT, attempt, install, raftctl
from tests.compatibility.upgrade.scenarios import cluster_of
from tests.support.waiting import wait_until


def findings(release, node):
    doctor = attempt(release, node, "-m", "raftctl", "-o", "json", "doctor")
    return json.loads(doctor.stdout)["findings"]


def wait_for_codes(codes, *nodes):
    """Wait until the raftctl of each release reports these findings on each node."""

    def are_reported():
        return all(
            codes <= {finding["code"] for finding in findings(release, node)}
            for release in (PREVIOUS, CURRENT)
            for node in nodes
        )

    wait_until(are_reported, f"both releases report {codes}")


def test_both_releases_report_the_faults_of_a_mixed_cluster():
    history.require(PREVIOUS)
    with cluster_of(CURRENT, 3) as cluster:
        new, old, third = cluster
        install(PREVIOUS, old)
        cluster.start().wait_until_writable(old)
        attempt(PREVIOUS, old, "-m", "raftctl", "once", "report", "--every", "20h", "--", "false")
        wait_for_codes({"versions-mixed", "job-failed"}, new, old)
        third.kill()
        wait_for_codes({"member-down"}, new, old)


def wait_for_mixed_versions(release, node, *, muted):
    def is_reported():
        mixed = [item for item in findings(release, node) if item["code"] == "versions-mixed"]
        return mixed and mixed[0]["muted"] == muted

    wait_until(is_reported, f"{node.name} reports versions-mixed with muted={muted}")


def test_each_release_applies_and_removes_the_mutes_of_the_other():
    with cluster_of(PREVIOUS, 3).start() as cluster:
        new, old, _ = cluster
        maintenance.add_mutes(PREVIOUS, old)
        restart(cluster, new, CURRENT)
        wait_for_mixed_versions(CURRENT, new, muted=True)
        raftctl(CURRENT, new, "unmute versions-mixed")
        wait_for_mixed_versions(PREVIOUS, old, muted=False)

        raftctl(CURRENT, new, "mute versions-mixed --for 1h")
        wait_for_mixed_versions(PREVIOUS, old, muted=True)
        raftctl(PREVIOUS, old, "unmute versions-mixed")
        wait_for_mixed_versions(CURRENT, new, muted=False)

"""This release and the previous one share the records of a job."""

import json

from tests.compatibility.upgrade import standbys
from tests.compatibility.upgrade.history import PREVIOUS
from tests.compatibility.upgrade.live.steps import restart
from tests.compatibility.upgrade.releases import CURRENT, raftctl
from tests.compatibility.upgrade.scenarios import cluster_of


def last_run(release, node):
    return json.loads(raftctl(release, node, "-o json jobs"))


def test_each_release_uses_the_other_releases_permit_for_one_extra_run():
    with cluster_of(PREVIOUS, 1).start() as cluster:
        (node,) = cluster
        raftctl(PREVIOUS, node, standbys.RUN_JOB)
        regular_run = last_run(PREVIOUS, node)
        previous_run = regular_run
        for granting, running in ((PREVIOUS, CURRENT), (CURRENT, PREVIOUS)):
            restart(cluster, node, running)
            raftctl(granting, node, f"jobs {standbys.JOB} --rerun")
            raftctl(running, node, standbys.RUN_JOB)
            extra_run = last_run(granting, node)
            assert extra_run["started_ms"] > previous_run["started_ms"]
            assert extra_run["due_ms"] == regular_run["due_ms"]
            assert extra_run["overdue_ms"] == regular_run["overdue_ms"]
            raftctl(granting, node, standbys.RUN_JOB)  # The permit has been used.
            assert last_run(running, node)["started_ms"] == extra_run["started_ms"]
            previous_run = extra_run

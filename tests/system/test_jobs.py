"""`raftctl once` with real daemons: exactly one of several concurrent callers runs the job."""

from __future__ import annotations

import subprocess
import sys

from raftd.ha.base.exit_codes import ExitCode
from tests.support.daemons.cluster import Cluster
from tests.support.daemons.node import Node
from tests.support.paths import REPOSITORY
from tests.support.waiting import PATIENCE_S


def ask(node: Node, job: str) -> subprocess.Popen[bytes]:
    options = ("--timeout", "20", "--socket", str(node.socket))
    command = (sys.executable, "-m", "raftctl", *options, "once", job, "--every", "1h")
    return subprocess.Popen(command, cwd=REPOSITORY, stderr=subprocess.DEVNULL)


def test_exactly_one_of_several_concurrent_callers_runs_the_job() -> None:
    with Cluster(3).start() as cluster:
        cluster.wait_for_leader()
        for job in ("backup", "report", "index"):
            asking = [ask(node, job) for node in (*cluster, *cluster)]
            said = sorted(each.wait(PATIENCE_S) for each in asking)
            assert said == [0] + [ExitCode.NOT_DUE] * 5

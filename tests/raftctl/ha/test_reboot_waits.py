"""What `raftctl reboot` waits for. tests/hosts/package/test_unfinished.py has the real systemd."""

import os

import pytest

from raftd import job_host
from raftd.boot_id import compact_boot_id
from raftd.ha.cluster import survey
from raftd.ha.jobs import history
from raftd.workloads.jobs import Run
from raftd.workloads.services import Candidate
from tests.raftctl.ha.reboot_cluster import JOB, NEEDED, cluster
from tests.support import canned

__all__ = ["cluster"]


@pytest.mark.parametrize(
    ("what", "mode", "waits"),
    [
        ("sleep:shutdown", "block", True),
        ("shutdown", "block-weak", True),
        ("shutdown", "delay", False),
        ("sleep", "block", False),
    ],
)
def test_only_an_inhibitor_that_blocks_a_shutdown_postpones_a_reboot(
    cluster, raftctl, what, mode, waits
):
    cluster.inhibiting = [[what, "burner", "a disc", mode, 0, 7]]
    assert ('"burner" (process 7) inhibits' in raftctl(*NEEDED).text) == waits
    assert cluster.done == ([] if waits else ["take", "drain", "reboot"])


def test_a_job_that_begins_during_the_drain_postpones_the_reboot(cluster, raftctl, monkeypatch):
    cluster.busy_services = lambda: [JOB] if "drain" in cluster.done else []
    assert "the job b.service is running on this host" in raftctl(*NEEDED).text
    assert cluster.done == ["take", "drain", "undrain", "free", "allow apt"]
    monkeypatch.setenv("INVOCATION_ID", "abc")
    raftctl(*NEEDED)
    assert cluster.done[-1] == "reboot", "a job does not wait for itself"


def test_a_reboot_waits_for_a_cron_job_on_this_host(cluster, raftctl, monkeypatch):
    run = Run(
        "a",
        "node1",
        3_600_000,
        0,
        7,
        boot=compact_boot_id(),
        process=job_host.identify(str(os.getpid())),
    )
    monkeypatch.setattr(history, "names", lambda _: ["backup"])
    monkeypatch.setattr(history, "last_run", lambda *_: run)
    assert raftctl(*NEEDED).text == "the job backup is running on this host\n"
    assert cluster.done == []


def test_a_service_that_is_down_after_the_drain_postpones_the_reboot(cluster, raftctl, monkeypatch):
    def units(_connection, *, stale=False):
        queue = [Candidate(node, 1, state, 0) for node, state in states.items()]
        return {"a.service": queue} if "drain" in cluster.done and not stale else {}

    monkeypatch.setattr(survey, "units", units)
    failed = "is broken: has failed"
    for states, reboots in (
        ({"node1": "waits", "node2": failed}, False),
        ({"node2": failed, "node1": "waits"}, False),
        ({"node2": "waits", "node1": "waits"}, False),
        ({"node2": "runs", "node1": "waits"}, True),
        ({"node2": failed, "node1": failed}, True),
    ):
        cluster.done = []
        cluster.end_turn()
        raftctl(*NEEDED)
        assert cluster.done[2] == ("reboot" if reboots else "undrain"), states


def test_an_interrupted_reboot_releases_its_turn_while_dpkg_runs(cluster, raftctl):
    cluster.has_turn("node1")
    cluster.installing = True
    assert "dpkg" in raftctl(*NEEDED).text
    assert cluster.done == ["undrain", "free", "allow apt"]


@pytest.mark.parametrize("blocks", [True, False])
@pytest.mark.parametrize("muted", [True, False])
def test_a_finding_that_blocks_reboots_does_so_even_if_it_is_muted(cluster, raftctl, blocks, muted):
    found = canned.finding("job-failed", "a.service", "is held", blocks_reboot=blocks)
    cluster.status["findings"] = [found | {"code": "any", "muted": muted}]
    assert ("a.service: is held" in raftctl(*NEEDED).text) == blocks
    assert cluster.done == ([] if blocks else ["take", "drain", "reboot"])

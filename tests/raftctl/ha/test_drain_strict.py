"""`raftctl drain --strict` succeeds only if stopping the node causes no outage."""

import itertools
import json
from types import SimpleNamespace

import pytest

from raftctl.commands.ha import drain_strict
from raftd.ha.jobs import history
from raftd.workloads import services
from raftd.workloads.jobs import Run
from raftd.workloads.services import Move
from raftd.workloads.status import QueueStatus
from tests.raftctl.ha.units_cluster import Cluster, poll_in_virtual_time
from tests.support import canned

STRICT = ("drain", "--strict")
FAILED = "could not start (exit-code)"
LEFT, ARRIVED, UNRELATED = Move("", "node1"), Move("node2", "node1"), Move("node2", "node3")


@pytest.fixture(autouse=True)
def cluster(fake_node, monkeypatch):
    """app.service can leave node1. db.service is down, but has nothing to do with node1."""
    clock = SimpleNamespace(monotonic=itertools.count(step=30).__next__, sleep=lambda _: None)
    clock.time = lambda: canned.NOW_MS / 1000
    monkeypatch.setattr(drain_strict, "time", clock)
    poll_in_virtual_time(monkeypatch)
    return Cluster(fake_node)


def reasons(raftctl, *words):
    result = raftctl(*STRICT, *words, "-o", "json")
    found = json.loads(result.out)
    assert (result.code, found["safe_to_stop"]) == ((6, False) if found["reasons"] else (0, True))
    return "; ".join(found["reasons"])


def test_a_strict_drain_succeeds_after_the_services_have_moved(raftctl):
    result = raftctl(*STRICT)
    assert result.code == 0
    assert result.text.splitlines()[1:] == ["app.service runs on node2", "node1 is safe to stop"]


@pytest.mark.parametrize("node", ["node1", "node2"])
def test_a_strict_drain_warns_if_the_node_may_not_come_back(raftctl, fake_node, node):
    blocked = canned.finding("link-blocked", node, "cause")
    fake_node.answers["GetStatus"] = {"status": canned.healthy() | {"findings": [blocked]}}
    result = raftctl(*STRICT)
    assert (result.code, "node1 may not come back" in result.err) == (0, node == "node1")


def test_only_a_strict_drain_fails_and_the_node_stays_drained(raftctl, cluster):
    cluster.units["db.service"] = [("node1", "runs"), ("node2", QueueStatus.UNFIT)]
    result = raftctl(*STRICT)
    assert (result.code, "safe to stop" in result.text) == (6, False)
    assert "not safe to stop: db.service is still on node1" in result.err
    assert "raftd/drained/node1" in cluster.keys
    assert raftctl("drain").code == 0


@pytest.mark.parametrize(
    ("queue", "move", "why"),
    [
        ({"node1": QueueStatus.HELD, "node2": "waits"}, Move(), "is in maintenance mode on node1"),
        ({"node2": FAILED}, LEFT, f"on node2 {FAILED}"),
        ({"node2": "waits"}, LEFT, "is starting or stopping on node2"),
        ({"node2": QueueStatus.AILING}, ARRIVED, f"on node2 {QueueStatus.AILING}"),
        ({"node2": FAILED, "node1": "waits"}, UNRELATED, f"on node2 {FAILED}"),
        ({"node4": "runs"}, LEFT, "may be down, because its agent on node4 does not respond"),
        ({}, LEFT, "has no agent on any host"),
        ({}, ARRIVED, ""),
        ({"node2": "runs", "node1": "waits"}, ARRIVED, ""),
        ({"node2": QueueStatus.HELD_STOPPED, "node1": "waits"}, ARRIVED, ""),
    ],
)
def test_a_repeated_drain_examines_the_services_that_have_left(raftctl, cluster, queue, move, why):
    cluster.units["db.service"] = [*queue.items()]
    cluster.keys["raftd/services/db.service"] = services.encode(move)
    assert reasons(raftctl) == (why and f"db.service {why}")


def test_a_strict_drain_waits_beyond_the_timeout_for_a_second_standby(
    raftctl, cluster, monkeypatch
):
    cluster.units["db.service"] = [("node2", FAILED), ("node3", "waits"), ("node1", "waits")]
    states = ["waits", "runs"]

    def advance(_):
        cluster.units["db.service"] = [("node3", states.pop(0)), ("node1", "waits")]

    monkeypatch.setattr(drain_strict.time, "sleep", advance)
    assert (reasons(raftctl), states) == ("", [])


def test_a_restarting_set_does_not_run_and_its_parts_are_not_listed(raftctl, cluster):
    report = {"phase": "restarting", "units": ["app.service", "part.service"]}
    cluster.keys["raftd/agents/app.service/2.json"] = json.dumps(report)
    cluster.keys["raftd/services/part.service"] = services.encode(LEFT)
    assert reasons(raftctl) == "app.service is starting or stopping on node2"


def test_the_quorum_must_not_need_the_named_node(raftctl, cluster, fake_node):
    cluster.units = {}
    fake_node.answers["GetStatus"] = {"status": canned.one_down()}
    assert reasons(raftctl, "node2").startswith("the cluster cannot write without node2")
    assert reasons(raftctl, "node3") == ""


@pytest.mark.parametrize(
    ("node", "blocks", "is_needed"),
    [
        ("node1", True, True),
        ("node1", False, False),
        ("node2", False, True),
        ("node3", True, False),
    ],
)
def test_a_replicated_disk_must_not_need_the_node(
    raftctl, cluster, fake_node, node, blocks, is_needed
):
    cluster.units = {}
    record = {
        "id": "1",
        "secret": "s",
        "hosts": ["node1", "node2"],
        "addresses": ["10.0.0.1", "10.0.0.2"],
    }
    cluster.keys["raftd/disks/shop"] = json.dumps(record)
    stale = canned.finding("replica-stale", "shop", "stale", blocks_reboot=blocks)
    fake_node.answers["GetStatus"] = {"status": canned.healthy() | {"findings": [stale]}}
    assert reasons(raftctl, node) == ("shop: stale" if is_needed else "")
    stale["muted"] = True
    assert reasons(raftctl, node) == ("shop: stale" if is_needed else "")


@pytest.mark.parametrize("leader", ["node1", "node2"])
def test_a_drain_reports_whether_the_node_is_still_the_leader(raftctl, fake_node, leader):
    fake_node.answers["GetStatus"] = {"status": canned.healthy() | {"leader": leader}}
    text = raftctl("drain").text
    assert ("stays the leader" in text) == (leader == "node1")
    assert ("it is not the leader" in text) == (leader == "node2")


def test_a_drain_reports_the_interruption_of_a_service_that_has_returned(
    raftctl, fake_node, cluster
):
    def locks(asked):
        response = cluster.locks(asked)
        if cluster.keys:
            response["claims"][-1]["lease"] = 99
        return response

    cluster.units["db.service"] = [("node1", "runs")]
    fake_node.answers["Locks"] = locks
    assert "it was interrupted" in raftctl("drain").text
    assert "it was interrupted" not in raftctl("drain").text


@pytest.mark.parametrize("code", ["service-no-standby", "replica-stale", "standby-broken"])
def test_the_status_qualifies_safe_to_stop_if_a_failover_may_fail(raftctl, fake_node, code):
    muted = canned.finding(code, "shop", "cause") | {"muted": True}
    fake_node.answers["GetStatus"] = {"status": canned.healthy() | {"findings": [muted]}}
    text = raftctl("status").text
    assert "Safe to stop  any one node\n" in text
    assert ("shop may not fail over" in text) == (code != "standby-broken")


@pytest.fixture
def runs(cluster, monkeypatch):
    """The last run of the job "backup", followed by the runs that the next polls find."""
    runs = [Run("a", "node2", 3_600_000, canned.NOW_MS, 7, service="1:a", is_tracked=True)]
    cluster.units = {}
    monkeypatch.setattr(history, "names", lambda _: ["backup"])
    monkeypatch.setattr(history, "last_run", lambda *_: runs.pop(0) if runs[1:] else runs[0])
    return runs


def test_a_strict_drain_waits_for_a_job_on_the_node(raftctl, runs):
    runs[:] = [*runs * 50, runs[0]._replace(result="success")]
    result = raftctl(*STRICT, "node2")
    assert (result.code, len(runs)) == (0, 1)
    assert result.err == "raftctl: waiting for the job backup on node2\n"


def test_the_wait_for_a_job_ends_with_a_timeout_or_when_the_job_is_overdue(raftctl, runs):
    assert reasons(raftctl, "node2", "--timeout", "60") == "the job backup is running on node2"
    runs[0] = runs[0]._replace(started_ms=0)
    assert reasons(raftctl, "node2") == "the job backup is running on node2"


@pytest.mark.parametrize(
    "fields", [{"node": "node3"}, {"lost": "it is"}, {"service": "", "is_tracked": False}]
)
def test_a_strict_drain_does_not_wait_for_other_runs(raftctl, runs, fields):
    runs[0] = runs[0]._replace(**fields)
    assert reasons(raftctl, "node2") == ""

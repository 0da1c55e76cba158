"""How a drain and a move react to a standby's failing preflight command."""

import json

import pytest

from raftctl.commands.ha import drain_strict
from tests.raftctl.clock import Clock
from tests.raftctl.ha.units_cluster import cluster

__all__ = ["cluster"]
WARNING = "app.service may fail to start on node2, where its preflight command fails (status 1)"


@pytest.fixture(autouse=True)
def _failing_standby(cluster):
    report = {"phase": "waiting", "preflight": "fails", "preflight_failure": "status 1"}
    cluster.keys["raftd/agents/app.service/2.json"] = json.dumps(report)
    del cluster.units["db.service"]


@pytest.mark.parametrize("words", [(), ("node1",)])
def test_a_strict_drain_changes_nothing_if_all_standbys_fail(raftctl, cluster, fake_node, words):
    del fake_node.answers["Drain"]
    before = dict(cluster.keys)
    result = raftctl("drain", "--strict", *words, "-o", "json")
    assert result.code == 6
    verdict = json.loads(result.out)
    assert (verdict["drained"], verdict["safe_to_stop"]) == (False, False)
    assert "fails on every standby that could take over (node2)" in result.err
    assert cluster.keys == before


@pytest.mark.parametrize(
    "queue",
    [
        [("node1", "runs"), ("node2", "waits"), ("node3", "waits")],
        [("node1", "runs, but its check fails"), ("node2", "waits")],
    ],
)
def test_a_standby_without_a_result_or_a_failing_holder_permits_the_drain(
    raftctl, cluster, monkeypatch, queue
):
    monkeypatch.setattr(drain_strict, "time", Clock())
    cluster.units["app.service"] = queue
    result = raftctl("drain", "--strict")
    assert "raftd/drained/node1" in cluster.keys
    assert WARNING in result.err


def test_a_standby_can_be_drained(raftctl):
    result = raftctl("drain", "--strict", "node2")
    assert (result.code, result.err) == (0, "")


@pytest.mark.parametrize("words", [("drain",), ("units", "move", "app", "node2")])
def test_a_plain_drain_and_a_move_only_warn(raftctl, cluster, words):
    result = raftctl(*words)
    assert (result.code, cluster.units["app.service"][0]) == (0, ("node2", "runs"))
    assert WARNING in result.err

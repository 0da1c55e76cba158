"""How a drain and a move react to a standby that fails its preflight command or is incomplete."""

import json

import pytest

from tests.raftctl.ha.units_cluster import cluster
from tests.raftd.client.answers import base64

__all__ = ["cluster"]
WARNING = "app.service may fail to start on node2, where its preflight command fails (status 1)"


@pytest.fixture(autouse=True)
def _failing_standby(cluster):
    report = {"preflight": "fails", "preflight_failure": "status 1"}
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
    assert "no suitable standby, because node2 fails the preflight command" in result.err
    assert cluster.keys == before


def lack_address(cluster):
    """Let node2 pass its preflight command, but lack the holder's address."""
    complete = ["app.service", "raftd-address@192.0.2.10-24.service"]
    for lease, units in ((1, complete), (2, ["app.service"]), (3, complete)):
        cluster.keys[f"raftd/agents/app.service/{lease}.json"] = json.dumps({"units": units})


def test_a_strict_drain_does_not_take_an_address_down(raftctl, cluster):
    lack_address(cluster)
    result = raftctl("drain", "--strict")
    assert (result.code, "raftd/drained/node1" in cluster.keys) == (6, False)
    assert "node2 lacks 192.0.2.10" in result.err


@pytest.mark.parametrize("is_incomplete", [False, True])
def test_a_drain_requests_the_suitable_standby_unless_a_move_is_pending(
    raftctl, cluster, fake_node, is_incomplete
):
    if is_incomplete:
        lack_address(cluster)
    cluster.units["app.service"].append(("node3", "waits"))
    transactions = []

    def txn(asked):
        transactions.append(asked)
        return {"succeeded": True, "revision": 42, "failed": [], "results": []}

    def drain(_):
        assert transactions, "an agent may see the drain immediately"
        return {"name": "node1"}

    fake_node.answers.update(Txn=txn, Drain=drain)
    assert raftctl("drain", "--strict").code == 0
    (request,) = transactions
    key = base64("raftd/moves/app.service")
    assert [(put["put"], put["value"]) for put in request["then"]] == [(key, base64("node3"))]
    assert [compare["key"] for compare in request["compare"]] == [key]


def test_a_failed_drain_withdraws_its_move_request(raftctl, cluster, fake_node):
    cluster.units["app.service"].append(("node3", "waits"))
    del fake_node.answers["Drain"]
    assert raftctl("drain").code != 0
    assert "raftd/moves/app.service" not in cluster.keys


def test_a_failing_holder_can_be_drained(raftctl, cluster):
    cluster.units["app.service"][0] = ("node1", "runs, but its check fails")
    result = raftctl("drain", "--strict")
    assert (result.code, WARNING in result.err) == (0, True)


def test_a_standby_can_be_drained(raftctl):
    result = raftctl("drain", "--strict", "node2")
    assert (result.code, result.err) == (0, "")


@pytest.mark.parametrize("words", [("drain",), ("units", "move", "app", "node2")])
def test_a_plain_drain_and_a_move_only_warn(raftctl, cluster, words):
    result = raftctl(*words)
    assert (result.code, cluster.units["app.service"][0]) == (0, ("node2", "runs"))
    assert WARNING in result.err

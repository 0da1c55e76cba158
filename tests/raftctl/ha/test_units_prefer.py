"""`raftctl units prefer` and `forget`, and how preferences and faults affect a move."""

import json

import pytest

from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.cluster import survey
from raftd.workloads import preferences
from raftd.workloads.preferences import Preference
from raftd.workloads.status import QueueStatus
from tests.raftctl.ha.units_cluster import cluster
from tests.support import canned

__all__ = ["cluster"]

KEY = "raftd/preferences/app.service"
PREFER = ("units", "prefer", "app")


def listed(raftctl):
    return json.loads(raftctl("units", "-o", "json").text.splitlines()[0])


def test_a_preference_determines_the_next_host(raftctl, cluster):
    said = raftctl(*PREFER, "node3", "node1", "--return-after", "5m").text.splitlines()
    assert said == [
        "app.service prefers node3, then node1; it fails back after 5 min",
        "raftd-elect@app is not currently running on node3",
    ]
    assert preferences.decode(cluster.keys[KEY]) == Preference(("node3", "node1"), 300_000)
    cluster.units["app.service"].append(("node3", "waits"))
    assert listed(raftctl)["next"] == "node3"
    changes = [json.loads(raftctl(*PREFER, "--none", "-o", "json").text) for _ in range(2)]
    assert [each["changed"] for each in changes] == [True, False]
    assert (cluster.keys, listed(raftctl)["next"]) == ({}, "node2")


@pytest.mark.parametrize(
    ("words", "code"),
    [
        (("app",), 2),
        (("app", "node1", "--none"), 2),
        (("app", "node1", "node1"), 2),
        (("app", "node1", "--return-after", "soon"), 2),
        (("app", "node9"), 5),
        pytest.param(("no-such-unit", "node1"), 5, marks=pytest.mark.system),
    ],
)
def test_a_wrong_preference_is_not_stored(raftctl, cluster, words, code):
    assert (raftctl("units", "prefer", *words).code, cluster.keys) == (code, {})


def test_a_move_suspends_failback_until_the_preference_is_set_again(raftctl, cluster):
    raftctl(*PREFER, "node1", "--return-after", "90s")
    again = "raftctl units prefer app.service node1 --return-after 90s"
    assert again in raftctl("units", "move", "app", "node2").text
    assert again in raftctl("units").text
    assert not preferences.decode(cluster.keys[KEY]).returns
    raftctl(*again.split()[1:])
    assert preferences.decode(cluster.keys[KEY]).returns


def test_a_drain_that_holds_up_a_failback_is_reported(raftctl, cluster, fake_node):
    status = canned.healthy()
    status["members"][1]["drained"] = True
    fake_node.answers["GetStatus"] = {"status": status}
    cluster.keys["raftd/drained/node2"] = ""
    hint = "app.service does not fail back until you run `raftctl undrain node2`"
    assert hint not in raftctl(*PREFER, "node2").text
    assert hint not in raftctl(*PREFER, "node1", "node2", "--return-after", "5m").text
    assert hint in raftctl(*PREFER, "node2", "--return-after", "5m").text
    assert hint in raftctl("status").text
    checked = raftctl("status", "--check")
    assert (checked.code, checked.text.endswith(f"; node2 is drained; {hint}\n")) == (0, True)
    cluster.units["app.service"][1] = ("node2", QueueStatus.UNFIT)
    assert hint not in raftctl("status").text


def test_a_standby_that_cannot_start_is_not_eligible(raftctl, cluster):
    cluster.units["app.service"][1] = ("node2", f"{QueueStatus.CANNOT_START}app.service is masked")
    assert listed(raftctl)["next"] is None
    result = raftctl("units", "move", "app", "node2")
    assert (result.code, "masked" in result.err, cluster.keys) == (6, True, {})


@pytest.mark.parametrize("words", [("units", "move", "app", "node2"), ("drain", "node1")])
def test_a_move_or_drain_stops_waiting_for_a_holder_with_a_full_disk(
    raftctl, fake_node, cluster, monkeypatch, words
):
    monkeypatch.setattr(survey, "NODE_CHECK_S", 0.0)
    monkeypatch.setattr(cluster, "_move", lambda: None)
    members = [canned.member("node1", problem="its disk is full")]
    fake_node.answers["GetStatus"] = {"status": canned.healthy() | {"members": members}}
    result = raftctl(*words)
    assert (result.code, "its disk is full" in result.err) == (ExitCode.OUTCOME_UNKNOWN, True)


def test_only_a_unit_without_agents_is_forgotten(raftctl, cluster):
    cluster.keys = {KEY: "{}", "raftd/services/app.service": "{}", "raftd/services/db.service": ""}
    refused = raftctl("units", "forget", "app")
    assert (refused.code, "raftd-elect@app` on node1, node2" in refused.err) == (6, True)
    del cluster.units["app.service"]
    assert [raftctl("units", "forget", "app").code for _ in range(2)] == [0, 5]
    assert list(cluster.keys) == ["raftd/services/db.service"]


def test_the_table_reports_a_service_that_may_be_down(raftctl, fake_node):
    down = canned.finding("service-down", "app.service", "the service may be down")
    fake_node.answers["GetStatus"] = {"status": canned.healthy() | {"findings": [down]}}
    assert "app.service: the service may be down" in raftctl("units").text

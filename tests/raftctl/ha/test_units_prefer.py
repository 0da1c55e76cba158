"""`raftctl units prefer` and `forget`, and what `members remove` does about units."""

import itertools
import json
from binascii import a2b_base64

import pytest

from raftctl.commands.cluster import members_units
from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.cluster import survey
from raftd.workloads import preferences
from raftd.workloads.preferences import Preference
from raftd.workloads.status import Status
from tests.raftctl.cluster.change_reports import report
from tests.raftctl.ha.units_cluster import Cluster, poll_in_virtual_time
from tests.support import canned
from tests.support.fake_daemon import Error

KEY = "raftd/preferences/app.service"
PREFER = ("units", "prefer", "app")


@pytest.fixture(autouse=True)
def cluster(fake_node, monkeypatch):
    def text(data):
        return a2b_base64(data).decode()

    def txn(asked):
        for each in asked["then"]:
            if "put" in each:
                cluster.keys[text(each["put"])] = text(each["value"])
            else:
                cluster.keys.pop(text(each["delete"]), None)
        return {"succeeded": True, "revision": 42, "failed": [], "results": []}

    poll_in_virtual_time(monkeypatch)
    cluster = Cluster(fake_node)
    fake_node.answers["Txn"] = txn
    return cluster


def listed(raftctl):
    return json.loads(raftctl("units", "-o", "json").text.splitlines()[0])


def test_a_preference_decides_who_is_next(raftctl, cluster):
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


def test_a_move_suspends_the_return_until_the_next_preference(raftctl, cluster):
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
    cluster.units["app.service"][1] = ("node2", Status.UNFIT)
    assert hint not in raftctl("status").text


def test_a_standby_that_cannot_start_is_none(raftctl, cluster):
    cluster.units["app.service"][1] = ("node2", f"{Status.CANNOT_START}app.service is masked")
    assert listed(raftctl)["next"] is None
    result = raftctl("units", "move", "app", "node2")
    assert (result.code, "masked" in result.err, cluster.keys) == (6, True, {})


@pytest.mark.parametrize("words", [("units", "move", "app", "node2"), ("drain", "node1")])
def test_nobody_waits_for_ever_for_a_holder_with_a_full_disk(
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


@pytest.fixture
def removals(fake_node, cluster):
    """Who had app.service at each removal."""
    done = []

    def change(asked):
        if asked.get("dry_run"):
            return report()
        done.append(cluster.units["app.service"][0][0])
        return report(index=17)

    fake_node.answers["ChangeMembers"] = change
    return done


def test_units_move_before_their_member_is_removed(raftctl, cluster, removals):
    cluster.units["held.service"] = [("node1", Status.HELD_SILENT), ("node2", "waits")]
    cluster.units["alone.service"] = [("node1", "runs")]
    assert "app.service is on node1" in raftctl("members", "remove", "node1", "--dry-run").text
    assert (cluster.keys, removals) == ({}, [])
    said = raftctl("members", "remove", "node1").text
    assert removals == ["node2"]
    assert "app.service has moved to node2" in said
    assert "alone.service stays on node1" in said
    assert "`raftctl units resume --force held.service`" in said


@pytest.mark.parametrize("fails", [False, True])
def test_a_unit_that_does_not_move_prevents_no_removal(
    raftctl, fake_node, cluster, removals, monkeypatch, fails
):
    monkeypatch.setattr(members_units, "MOVE_TIMEOUT_S", 0.0)
    monkeypatch.setattr(cluster, "_move", lambda: None)
    if fails:
        fake_node.answers["Txn"] = Error("io.raftd.KV.NoQuorum", {"reason": "no leader"})
    result = raftctl("members", "remove", "node1", "-o", "json")
    assert (result.code, removals) == (0, ["node1"])
    stays = {"unit": "app.service", "node": "node1", "state": "runs"}
    assert json.loads(result.text)["units"] == [stays]


def test_a_removal_warns_if_the_services_of_the_member_are_unknown(raftctl, fake_node, removals):
    fake_node.answers["Locks"] = Error("io.raftd.Leases.Busy", {"reason": "too many calls"})
    result = raftctl("members", "remove", "node1", "--dry-run")
    assert result.code == 0
    assert "cannot determine which services run on node1" in result.err


def test_a_replacement_announces_the_interruption(raftctl, removals):
    result = raftctl("members", "replace", "node1", "node4", "tcp://host4:7001")
    assert "app.service is on node1: removing the member interrupts it" in result.err


@pytest.fixture
def dead_holder(fake_node, cluster):
    """node3 holds app.service and is dead. Its lease expires after a few queries."""
    cluster.units["app.service"] = [("node3", "runs"), ("node2", "waits")]
    members = [
        each | {"reachable": each["name"] != "node3"} for each in canned.healthy()["members"]
    ]
    fake_node.answers["GetStatus"] = {"status": canned.healthy() | {"members": members}}
    fake_node.answers["List"] = {"leases": [{"id": 3, "ttl_ms": 60_000}]}
    queries = itertools.count()

    def locks(asked):
        if next(queries) == 6:
            del cluster.units["app.service"][0]
        return cluster.locks(asked)

    fake_node.answers["Locks"] = locks


@pytest.mark.parametrize("action", ["remove", "demote"])
def test_a_change_waits_for_a_pending_failover(raftctl, removals, dead_holder, action):
    result = raftctl("members", action, "node3")
    assert (result.code, removals) == (0, ["node2"])
    assert "waiting up to 120 s for app.service to fail over" in result.err
    assert ("app.service has moved to node2" in result.text) == (action == "remove")


def test_the_wait_for_a_failover_is_bounded(raftctl, fake_node, cluster, removals, dead_holder):
    fake_node.answers["Locks"] = cluster.locks
    result = raftctl("members", "remove", "node3", "--timeout", "0.3")
    assert (result.code, removals, "waiting" in result.err) == (0, ["node3"], True)


@pytest.mark.parametrize("case", ["held", "no standby", "dry run", "refused"])
def test_a_change_does_not_wait_in_vain(raftctl, fake_node, cluster, removals, dead_holder, case):
    if case == "held":
        cluster.units["app.service"][0] = ("node3", Status.HELD_SILENT)
    elif case == "no standby":
        del cluster.units["app.service"][1]
    elif case == "refused":
        fake_node.answers["ChangeMembers"] = report(refused="another change is in progress")
    result = raftctl("members", "remove", "node3", *["--dry-run"] * (case == "dry run"))
    assert (result.code, "waiting" in result.err) == (6 if case == "refused" else 0, False)


def test_the_table_says_when_the_state_of_a_holder_is_outdated(raftctl, fake_node):
    down = {"code": "service-down", "subject": "app.service", "cause": "the service may be down"}
    fake_node.answers["GetStatus"] = {"status": canned.healthy() | {"findings": [down]}}
    assert "app.service: the service may be down" in raftctl("units").text

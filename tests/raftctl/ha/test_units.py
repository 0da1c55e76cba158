"""`raftctl units`, `raftctl units move`, and how `raftctl drain` moves units."""

from __future__ import annotations

import json

import pytest

from raftd.workloads.status import QueueStatus
from tests.raftctl.conftest import Golden, Raftctl
from tests.raftctl.ha.units_cluster import Cluster, cluster
from tests.support import canned
from tests.support.fake_daemon import InProcessDaemon

__all__ = ["cluster"]


def test_the_table_shows_the_holder_and_the_next_host_of_each_unit(
    raftctl: Raftctl, golden: Golden
) -> None:
    golden.check("units", raftctl("units", columns=100).text, columns=100)
    app, db = map(json.loads, raftctl("units", "-o", "json").text.splitlines())
    assert (app["unit"], app["node"], app["next"]) == ("app.service", "node1", "node2")
    assert (db["state"], db["next"]) == ("has failed (exit-code)", None)


def test_a_standby_that_has_just_failed_is_named(raftctl, cluster):
    cluster.units = {"app.service": [("node1", "runs"), ("node2", "has failed (signal)")]}
    _, row, hint = raftctl("units").text.splitlines()
    assert (row.split()[-1], hint) == ("nobody", "app.service on node2 has failed (signal)")


def test_a_unit_whose_agents_have_all_failed_is_listed_with_the_reason(raftctl, fake_node):
    cause = "its agent has failed on node1: it is masked"
    found = [canned.finding("agent-failed", "web.service", cause)]
    fake_node.answers["GetStatus"] = {"status": canned.healthy() | {"findings": found}}
    lines = raftctl("units", columns=100).text.splitlines()
    assert lines[3].split() == ["web.service", "-", "no", "agent", "-", "nobody"]
    assert f"web.service: {cause}" in lines
    app, _, web = map(json.loads, raftctl("units", "-o", "json").text.splitlines())
    assert (app["failed_agents"], web["failed_agents"], web["node"]) == (None, cause, "")


def test_an_empty_list_of_units_is_explained(raftctl: Raftctl, cluster: Cluster) -> None:
    cluster.units = {}
    assert (
        raftctl("units").text
        == "no elected services: no raftd-elect@UNIT agent has requested a lock\n"
    )


@pytest.mark.parametrize("name", ["app", "app.service"])
def test_a_move_succeeds_when_the_target_runs_the_unit(raftctl: Raftctl, name: str) -> None:
    assert raftctl("units", "move", name, "node2").text == "node2 runs app.service\n"
    again = json.loads(raftctl("units", "move", name, "node2", "-o", "json").text)
    assert again == {"unit": "app.service", "node": "node2", "before": "node2"}


def test_a_move_fails_if_the_unit_fails_on_the_target(raftctl: Raftctl, cluster: Cluster) -> None:
    cluster.arrives = "has failed (exit-code)"
    result = raftctl("units", "move", "app", "node2")
    assert (result.code, "node2 does not run app.service" in result.err) == (1, True)


def test_a_move_to_the_current_holder_fails_if_the_unit_has_failed_there(raftctl: Raftctl) -> None:
    result = raftctl("units", "move", "db", "node2")
    assert (result.code, "node2 does not run db.service" in result.err) == (1, True)


@pytest.mark.parametrize(
    "unit, node, code, sentence",
    [
        ("none", "node2", 5, "no host runs none.service"),
        ("app", "node9", 5, 'member "node9" does not exist'),
        ("app", "node3", 6, "node3 cannot run app.service: enable raftd-elect@app there"),
        ("db", "node1", 6, "node1 cannot run db.service"),
        (
            "app.timer",
            "node2",
            2,
            "app.timer is not a service: specify the service that the timer starts",
        ),
        ("app", "node2", 6, "node2 is drained: first run `raftctl undrain node2`"),
    ],
)
def test_a_move_that_is_impossible_changes_nothing(
    raftctl: Raftctl, cluster: Cluster, unit: str, node: str, code: int, sentence: str
) -> None:
    cluster.keys["raftd/drained/node2"] = ""
    result = raftctl("units", "move", unit, node)
    assert (result.code, sentence in result.err) == (code, True), result.err
    assert list(cluster.keys) == ["raftd/drained/node2"]


def test_a_move_to_a_host_that_is_down_reports_that_it_does_not_respond(
    raftctl: Raftctl, fake_node: InProcessDaemon
) -> None:
    fake_node.answers["GetStatus"] = {"status": canned.one_down()}
    result = raftctl("units", "move", "app", "node3")
    assert result.code == 6
    assert "node3 cannot run app.service: it does not respond" in result.err


def test_a_drain_reports_which_units_have_moved_and_which_stay(
    raftctl: Raftctl, cluster: Cluster
) -> None:
    cluster.units["db.service"] = [("node1", "runs")]
    assert raftctl("drain").text.splitlines() == [
        "node1 is drained: it is not the leader",
        "app.service runs on node2",
        "db.service stays on node1, because no other node can run it",
    ]
    assert raftctl("undrain", "node2").text == "node2 is not drained; still drained: node1\n"
    assert raftctl("undrain").text == "node1 is no longer drained\n"
    assert raftctl("undrain").text == "node1 is not drained\n"
    assert cluster.keys == {}


def test_a_drain_reports_a_unit_that_has_moved_before_the_node_responds(
    raftctl, cluster, fake_node
):
    def drain(_):
        cluster.units["app.service"] = [("node2", "runs"), ("node1", "waits")]
        return {"name": "node1"}

    fake_node.answers["Drain"] = drain
    assert "app.service runs on node2" in raftctl("drain").text


def test_an_undrain_writes_nothing_if_only_a_longer_name_is_drained(
    raftctl: Raftctl, cluster: Cluster, fake_node: InProcessDaemon
) -> None:
    cluster.keys["raftd/drained/node10"] = ""
    assert raftctl("undrain", "node1").code == 0
    assert not fake_node.asked("Delete")


def test_a_cluster_without_units_needs_no_quorum_for_a_drain(
    raftctl: Raftctl, cluster: Cluster, fake_node: InProcessDaemon
) -> None:
    cluster.units = {}
    fake_node.answers["GetStatus"] = {"status": canned.healthy() | {"writable": False}}
    drained = raftctl("drain", "-o", "json")
    assert json.loads(drained.text) == {"name": "node1", "drained": True, "units": []}
    assert raftctl("undrain").code == 0
    assert not fake_node.asked("Put") + fake_node.asked("Delete")
    assert all(asked["stale"] for asked in fake_node.asked("Locks") + fake_node.asked("Range"))


def test_a_held_unit_is_listed_once_and_cannot_be_moved(raftctl, cluster):
    queue = [
        ("node1", QueueStatus.HELD_SILENT),
        ("node2", "waits"),
        ("node1", QueueStatus.HELD_STOPPED),
    ]
    cluster.units = {
        "app.service": queue,
        "part.service": [("node1", f"{QueueStatus.PART}app.service")],
    }
    found = json.loads(raftctl("units", "-o", "json").text)
    assert (found["state"], found["held"]) == (QueueStatus.HELD_STOPPED, True)
    standby = {"node": "node2", "state": "waits", "works": True, "confirmed": True}
    assert found["standbys"] == [standby]
    result = raftctl("units", "move", "app", "node2")
    assert (result.code, "first run `raftctl units resume" in result.err) == (6, True)


def test_reset_failed_overwrites_only_the_entries_of_failed_hosts(raftctl, cluster, fake_node):
    states = ("runs", "is broken: has failed", "is broken: cannot start: eth1 is down")
    cluster.units = {"app.service": [(f"node{n}", each) for n, each in enumerate(states, 1)]}
    assert raftctl("units", "reset-failed", "app", "node3").text.startswith("no failure")
    assert raftctl("units", "reset-failed", "app", "node9").code == 5
    assert raftctl("units", "reset-failed", "other").code == 5
    assert not fake_node.asked("Txn")
    printed = json.loads(raftctl("units", "reset-failed", "app", "-o", "json").text)
    assert printed == {"unit": "app.service", "reset": ["node2"]}
    assert list(cluster.store.values("raftd/units/").values()) == [states[0], "waits", states[2]]


@pytest.mark.parametrize(
    ("word", "unit"),
    [
        ("192.0.2.10", "raftd-address@192.0.2.10-24.service"),
        ("192.0.2.10/24", "raftd-address@192.0.2.10-24.service"),
        ("2001:DB8:0::10", "app.service"),
        ("192.0.2.1", None),
    ],
)
def test_an_ip_address_stands_for_its_set(raftctl, cluster, word, unit):
    cluster.units["raftd-address@192.0.2.10-24.service"] = [("node1", "runs")]
    report = {"units": ["app.service", "raftd-address@2001:db8::10-64.service"]}
    cluster.keys["raftd/agents/app.service/1.json"] = json.dumps(report)
    done = raftctl("units", "move", word, "node1")
    assert (done.code, done.text) == ((0, f"node1 runs {unit}\n") if unit else (5, ""))


@pytest.mark.parametrize("has_others", [True, False])
def test_a_service_without_a_queue_is_listed_as_down(raftctl, fake_node, has_others):
    cluster = Cluster(fake_node)
    if not has_others:
        cluster.units.clear()
    down = canned.finding("service-down", "web.service", "the service is down")
    fake_node.answers["GetStatus"] = {"status": canned.healthy() | {"findings": [down]}}
    assert "web.service: the service is down" in raftctl("units").text


def test_a_node_that_is_behind_is_named_as_the_obstacle(raftctl, fake_node):
    reason = "has not caught up with the log"
    status = canned.healthy()
    for member in status["members"][1:]:
        member["why_not_spare"] = reason
    fake_node.answers["GetStatus"] = {"status": status}
    assert f"may be unable to move to node2, because node2 {reason}" in raftctl("units").text
    result = raftctl("units", "move", "app", "node3")
    assert result.code == 6
    assert f"node3 cannot run app.service: it {reason}" in result.err


def test_the_state_runs_is_unconfirmed_while_the_service_is_down(raftctl, fake_node):
    down = canned.finding("service-down", "app.service", "the service is down")
    fake_node.answers["GetStatus"] = {"status": canned.healthy() | {"findings": [down]}}
    assert "runs (unconfirmed)" in raftctl("units", columns=100).text


def test_a_missing_standby_is_not_blamed_on_the_setup_while_a_member_is_down(raftctl, fake_node):
    status = canned.healthy()
    status["findings"] = [canned.finding("member-down", "node3", "no response")]
    fake_node.answers["GetStatus"] = {"status": status}
    assert "db.service has no standby: first repair the members" in raftctl("units").text

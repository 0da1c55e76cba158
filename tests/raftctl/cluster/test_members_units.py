"""What `raftctl members remove`, `replace` and `demote` do about elected services."""

import itertools
import json

import pytest

from raftctl.commands.cluster import members_units
from raftd.workloads.status import QueueStatus
from tests.raftctl.cluster.change_reports import report
from tests.raftctl.ha.units_cluster import cluster
from tests.support import canned
from tests.support.fake_daemon import Error

__all__ = ["cluster"]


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
    cluster.units["held.service"] = [("node1", QueueStatus.HELD_SILENT), ("node2", "waits")]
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
    fake_node.answers["List"] = {"leases": [canned.lease(3, ttl_ms=60_000)]}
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
def test_a_change_does_not_wait_if_it_would_delay_no_failover(
    raftctl, fake_node, cluster, removals, dead_holder, case
):
    if case == "held":
        cluster.units["app.service"][0] = ("node3", QueueStatus.HELD_SILENT)
    elif case == "no standby":
        del cluster.units["app.service"][1]
    elif case == "refused":
        fake_node.answers["ChangeMembers"] = report(refused="another change is in progress")
    result = raftctl("members", "remove", "node3", *["--dry-run"] * (case == "dry run"))
    assert (result.code, "waiting" in result.err) == (6 if case == "refused" else 0, False)

"""`raftctl restart`: when a node restarts, and when it releases the turn."""

from __future__ import annotations

import json
import os

import pytest

from raftctl.commands.ha import restart
from raftd.ha.base.failure import Failure
from raftd.ha.base.margins import Margins
from raftd.ha.local import files
from raftd.ha.local.files import Files, SavedLease
from tests.raftctl.ha.reboot_cluster import Cluster
from tests.support import canned


class Restarting(Cluster):
    def __init__(self, fake_node):
        super().__init__(fake_node)
        self.starts, self.locked = True, False
        fake_node.answers["Revoke"] = self._revoke

    def _revoke(self, asked):
        self.done.append("free")
        return self.store.answers["Revoke"](asked)

    def try_lock(self):
        self.locked = super().try_lock()
        return self.locked

    def unlock(self):
        self.locked = False

    def restart(self, unit):
        assert self.locked
        self.done.append(f"restart {unit}")
        if not self.starts:
            raise Failure(f"{unit} has not started again")


@pytest.fixture(autouse=True)
def cluster(fake_node, monkeypatch, tmp_path):
    cluster = Restarting(fake_node)
    monkeypatch.setattr(restart, "RebootHost", lambda: cluster)
    monkeypatch.setattr(os, "geteuid", lambda: 0)
    monkeypatch.setattr(files, "TOP", str(tmp_path))
    return cluster


def test_a_node_restarts_after_the_turn_of_another_host(cluster, raftctl):
    cluster.has_turn("node2", boot="")
    assert raftctl("restart", "--wait", "10s").code == 6
    assert cluster.done == []
    cluster.later = cluster.end_turn
    waits, restarted = map(json.loads, raftctl("restart", "-o", "json").text.splitlines())
    assert "node2 has been restarting its node since" in waits["message"]
    assert restarted["event"] == "restarted"
    assert cluster.done == ["take", "restart raftd@node1", "free"]


def test_a_waiting_restart_lets_the_timer_finish_this_hosts_reboot(cluster, raftctl):
    def timer():
        if not cluster.locked:
            cluster.end_turn()

    cluster.has_turn("node1", boot="the previous boot")
    cluster.later = timer
    assert raftctl("restart", "--wait", "1min").code == 0


def test_a_restart_waits_for_the_etcd_port_of_another_node(cluster, raftctl):
    for node, code in ("node2", 6), ("node1", 0):
        cluster.status["findings"] = [canned.finding("port-waiting", node, "cause")]
        assert (raftctl("restart", "--wait", "10s").code, bool(cluster.done)) == (code, not code)


@pytest.mark.parametrize("code", ["port-waiting", "member-warning"])
def test_a_restart_that_closes_a_port_fails_and_keeps_the_turn(cluster, raftctl, code):
    closed = [canned.finding(code, "node1", "cannot listen")]
    cluster.restart = lambda _: cluster.status.update(findings=closed)
    result = raftctl("restart")
    assert (result.code, cluster.done) == (1, ["take"])
    assert "cannot listen" in result.err
    closed.clear()
    assert raftctl("restart", "--wait", "10s").code == 0, "its own turn does not delay the repair"


def test_a_node_that_the_cluster_needs_is_not_restarted(cluster, raftctl):
    cluster.status = canned.one_down()
    result = raftctl("restart")
    assert (result.code, cluster.done) == (6, ["take", "free"])
    assert "the cluster cannot write without node1" in result.err


def test_a_node_that_does_not_come_back_keeps_the_turn(cluster, raftctl):
    cluster.starts = False
    assert (raftctl("restart").code, cluster.done) == (1, ["take", "restart raftd@node1"])


@pytest.mark.parametrize(
    ("ttl_s", "runs_here", "direct", "code"),
    [(3, True, None, 6), (3, True, True, 0), (3, False, None, 0), (15, True, None, 0)],
)
def test_a_restart_does_not_cost_a_service_its_lock(
    raftctl, fake_node, tmp_path, ttl_s, runs_here, direct, code
):
    fake_node.answers["List"] = {"leases": [canned.lease(1, direct=direct)]}
    (tmp_path / "run/raftd-elect").mkdir(parents=True)
    agent = Files("app.service")
    agent.register()
    agent.save_lease(SavedLease(1, 100.0, Margins(ttl_s)), permits=runs_here)
    result = raftctl("restart")
    assert (result.code, "raftctl drain" in result.err) == (code, bool(code))


def test_only_root_can_restart_a_node(cluster, raftctl, monkeypatch):
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    assert (raftctl("restart").code, cluster.done) == (7, [])


def test_only_a_definite_obstacle_on_this_host_prevents_a_restart(cluster, raftctl):
    for code, is_here, status in (
        ("next-start-fails", True, 6),
        ("data-deleted", True, 6),
        ("link-blocked", True, 6),
        ("next-start-fails", False, 0),
        ("next-start-unknown", False, 0),
        ("unit-not-enabled", True, 0),
    ):
        found = canned.finding(code, "node1", "the cause", command="the command", host="node1")
        cluster.status["findings"] = [found | {"blocks_reboot": is_here, "muted": True}]
        cluster.done.clear()
        assert (raftctl("restart").code, bool(cluster.done)) == (status, not status), code


def test_a_node_is_not_restarted_if_another_host_takes_the_turn_first(cluster, raftctl, fake_node):
    cluster.store.before_transaction(lambda: cluster.has_turn("node2", boot=""))
    fake_node.answers["Revoke"] = {"existed": True}  # This lease has no key.
    assert (raftctl("restart", "--wait", "0").code, cluster.done) == (6, [])
    assert cluster.turn["node"] == "node2"


def test_an_obstacle_that_appears_while_the_turn_is_taken_prevents_the_restart(cluster, raftctl):
    finding = canned.finding("next-start-fails", "node1", "cause", command="command", host="node1")
    obstacles = [finding | {"blocks_reboot": True}]
    cluster.store.before_transaction(lambda: cluster.status.update(findings=obstacles))
    assert (raftctl("restart").code, cluster.done) == (6, ["take", "free"])


def test_an_unhealthy_node_keeps_the_turn_until_its_lease_expires(cluster, raftctl):
    cluster.restart = lambda _: cluster.status["members"][0].update(problem="the disk is full")
    result = raftctl("restart")
    assert (result.code, cluster.done) == (1, ["take"])
    assert cluster.store.leases()[cluster.turn_lease].ttl_ms == 300_000
    assert "is not healthy: node1: the disk is full" in result.err


def test_a_node_is_not_restarted_during_a_shutdown(cluster, raftctl):
    cluster.stopping = True
    assert (raftctl("restart").code, cluster.done) == (6, [])


def test_a_restart_waits_for_another_restart_or_reboot_on_this_host(cluster, raftctl):
    cluster.alone = False
    assert (raftctl("restart", "--wait", "0").code, cluster.done) == (6, [])


def test_a_restart_is_refused_while_another_voter_lags(cluster, raftctl):
    cluster.status["must_not_stop"] = ["node1", "node2"]
    cluster.status["members"][2]["why_not_spare"] = "needs a snapshot to catch up"
    result = raftctl("restart")
    assert (result.code, cluster.done) == (6, ["take", "free"])
    assert "without node1: node3 needs a snapshot to catch up" in result.err


def test_a_restarted_node_keeps_the_turn_until_it_counts_as_a_spare(cluster, raftctl):
    def catch_up():
        own["why_not_spare"] = None
        cluster.done.append("caught up")

    own = cluster.status["members"][0]
    cluster.restart = lambda _: own.update(why_not_spare="has not caught up with the log")
    cluster.later = catch_up
    assert raftctl("restart").code == 0
    assert cluster.done == ["take", "caught up", "free"]

"""`raftctl units`, `units move` and `drain` with a holder that the leader cannot reach."""

from __future__ import annotations

import json

import pytest

from raftctl.commands.ha import eviction
from raftd.workloads import agents, services
from raftd.workloads.keys import DRAIN_REQUESTED, SERVICES, needs_of, report_of
from tests.raftctl.ha.units_cluster import Cluster, poll_in_virtual_time
from tests.support import canned
from tests.support.fake_daemon import Error

UNIT = "app.service"
MOVE = ("units", "move", "app", "node2")
DRAIN = ("drain", "node1")
COMMANDS = pytest.mark.parametrize("command", [MOVE, DRAIN], ids=["move", "drain"])


class Partitioned(Cluster):
    """node1 sees no request, and gives app.service up only when its lease is closed."""

    def __init__(self, fake_node):
        super().__init__(fake_node)
        self._fake_node = fake_node
        self.status = canned.healthy()
        self.status["members"][0] = canned.unknown("node1", last_contact_ms=5000)
        self.status["findings"] = [canned.finding("link-down", "node1", "firewall")]
        self.report(1, units=(UNIT,))
        fake_node.answers["GetStatus"] = lambda _: {"status": self.status}

    def report(self, lease, **fields):
        self.keys[report_of(UNIT, lease)] = agents.encode(agents.Report(agents.RUNNING, **fields))

    def _move(self):
        if self._fake_node.asked("Close"):
            super()._move()


@pytest.fixture(autouse=True)
def cluster(fake_node, monkeypatch):
    poll_in_virtual_time(monkeypatch)
    return Partitioned(fake_node)


def test_only_the_state_on_the_partitioned_host_is_unconfirmed(raftctl):
    output = raftctl("units").text
    assert output.count("(unconfirmed)") == 1
    assert "app.service is unconfirmed, because the leader cannot reach node1" in output
    app, db = map(json.loads, raftctl("units", "-o", "json").text.splitlines())
    assert (app["state"], app["confirmed"], db["confirmed"]) == ("runs", False, True)


def test_a_partitioned_standby_is_unconfirmed(raftctl, cluster):
    cluster.units[UNIT] = [("node2", "runs"), ("node1", "waits"), ("node3", "waits")]
    output = raftctl("units").text
    assert output.splitlines()[1].endswith("node1 (unconfirmed)")
    assert "app.service may be unable to move to node1, because the leader cannot reach" in output
    app = json.loads(raftctl("units", "-o", "json").text.splitlines()[0])
    assert [standby["confirmed"] for standby in app["standbys"]] == [False, True]


def test_a_move_to_a_partitioned_standby_is_refused(raftctl, fake_node, cluster):
    cluster.units[UNIT] = [("node2", "runs"), ("node1", "waits")]
    result = raftctl("units", "move", "app", "node1")
    assert result.code == 6
    assert "the leader cannot reach node1, so app.service stays on node2" in result.err
    assert fake_node.asked("Put") == []


def test_a_failed_move_reports_that_its_target_does_not_respond(raftctl, cluster):
    cluster.units[UNIT] = [("node2", "runs"), ("node1", "waits")]
    cluster.status["findings"] = []
    cluster._move = cluster.keys.clear  # The holder rejects the request.
    result = raftctl("units", "move", "app", "node1")
    assert result.code == 1
    assert "and node1 does not respond: run `raftctl doctor`" in result.err


@pytest.mark.parametrize(("last_start", "records"), [("node1", 1), ("", 0)])
def test_only_the_stop_of_a_started_set_is_recorded(
    raftctl, fake_node, cluster, last_start, records
):
    cluster.keys[f"{SERVICES}{UNIT}"] = services.encode(services.Move(last_start, "node3"))
    assert raftctl(*MOVE).code == 0
    assert len(fake_node.asked("Txn")) == records


@COMMANDS
def test_the_lease_is_closed_and_nothing_is_revoked(raftctl, fake_node, cluster, command):
    assert raftctl(*command).code == 0
    assert cluster.units[UNIT][0] == ("node2", "runs")
    assert [call["lease"] for call in fake_node.asked("Close")] == [1]
    assert fake_node.asked("Revoke") == fake_node.asked("Delete") == []


@COMMANDS
@pytest.mark.parametrize(
    ("lease", "fields"),
    [
        pytest.param(1, {"units": (UNIT, "srv.mount")}, id="mount"),
        pytest.param(1, {"units": (UNIT,), "mounts": ("srv.mount",)}, id="on-demand"),
        pytest.param(1, {"units": (UNIT, "srv.mount"), "fence": agents.UNFENCED}, id="unarmed"),
        pytest.param(2, {"units": (UNIT, "srv.mount"), "fence": agents.FENCE_ON}, id="new"),
        pytest.param(1, {}, id="unknown"),
    ],
)
def test_unfenced_mounts_are_refused(raftctl, fake_node, cluster, command, lease, fields):
    cluster.report(lease, **fields)
    result = raftctl(*command)
    assert result.code == 6
    assert "cannot move app.service safely" in result.err
    assert fake_node.asked("Close") == fake_node.asked("Put") == []


@COMMANDS
def test_fenced_mounts_move(raftctl, cluster, command):
    cluster.report(1, units=(UNIT, "srv.mount"), fence=agents.FENCE_ON)
    assert raftctl(*command).code == 0
    assert cluster.units[UNIT][0] == ("node2", "runs")


@COMMANDS
@pytest.mark.parametrize("has_mount", [True, False])
def test_a_new_holder_without_the_mount_is_reported(raftctl, cluster, command, has_mount):
    cluster.report(1, units=(UNIT, "srv.mount"), fence=agents.FENCE_ON)
    cluster.report(2, units=(UNIT, "srv.mount") if has_mount else (UNIT,))
    warning = "app.service may run without its data on node2, where its set lacks srv.mount"
    assert (warning not in raftctl(*command).err) == has_mount


@pytest.mark.parametrize("obstacle", ["hold", "held", "stuck", "broken", "drained", "problem"])
def test_a_set_stays_with_a_hold_or_without_a_standby(raftctl, fake_node, cluster, obstacle):
    if obstacle == "hold":
        cluster.keys[f"raftd/holds/{UNIT}"] = "{}"
    elif obstacle in {"held", "stuck"}:
        cluster.units[UNIT][0] = ("node1", "is held" if obstacle == "held" else "cannot stop it")
    elif obstacle == "broken":
        cluster.units[UNIT][1] = ("node2", "is broken: has failed (exit-code)")
    elif obstacle == "drained":
        cluster.keys["raftd/drained/node2"] = ""
    else:
        cluster.status["members"][1]["problem"] = "disk full"
    assert raftctl(*MOVE).code == 6
    assert "app.service stays on node1" in raftctl(*DRAIN).text
    assert fake_node.asked("Close") == []


def test_only_the_partitioned_hosts_lease_is_closed_and_only_once(raftctl, fake_node, cluster):
    cluster.units["db.service"] = [("node3", "runs"), ("node2", "waits")]
    polls = iter(range(6))

    def move_slowly():
        if fake_node.asked("Close") and next(polls, None) is None:
            Cluster._move(cluster)

    cluster._move = move_slowly
    cluster.keys[f"{SERVICES}{UNIT}"] = services.encode(services.Move("node1"))
    assert raftctl(*DRAIN).code == 0
    assert [call["lease"] for call in fake_node.asked("Close")] == [1]
    methods = [name.rpartition(".")[2] for name, _ in fake_node.calls]
    assert "Txn" in methods[methods.index("Close") :]
    recorded = services.decode(services.Move(), cluster.keys[f"{SERVICES}{UNIT}"])
    assert recorded[:3] == ("", "node1", services.WAS_DRAINED)


def test_a_lease_is_not_closed_for_another_standby_than_the_target(raftctl, fake_node, cluster):
    cluster.units[UNIT].append(("node3", "waits"))
    cluster.keys["raftd/drained/node2"] = ""
    assert (raftctl(*MOVE).code, fake_node.asked("Close")) == (6, [])


@pytest.mark.parametrize("change", ["hold", "risk"])
def test_a_lease_is_not_closed_on_the_word_of_a_lagging_node(raftctl, fake_node, cluster, change):
    cluster.report(1, units=(UNIT, "srv.mount"))
    cluster.keys[needs_of(UNIT)] = json.dumps({"accepted": ["unfenced-disk"]})
    cluster.locks({})
    cluster.store.fall_behind()
    cluster.keys[f"raftd/holds/{UNIT}" if change == "hold" else needs_of(UNIT)] = "{}"
    assert raftctl(*DRAIN).code == (0 if change == "hold" else 6)
    assert fake_node.asked("Close") == []


@COMMANDS
def test_a_partition_during_the_command_is_noticed(
    raftctl, fake_node, cluster, command, monkeypatch
):
    monkeypatch.setattr(eviction, "CONTACT_S", 0.0)
    statuses = iter([canned.healthy()])
    fake_node.answers["GetStatus"] = lambda _: {"status": next(statuses, cluster.status)}
    assert raftctl(*command).code == 0
    assert cluster.units[UNIT][0] == ("node2", "runs")


def test_a_drain_can_be_repeated_and_canceled_during_the_partition(raftctl, fake_node, cluster):
    assert raftctl(*DRAIN).code == raftctl(*DRAIN).code == 0
    assert cluster.keys["raftd/drained/node1"] == DRAIN_REQUESTED
    assert raftctl("undrain", "node1").code == 0
    assert "raftd/drained/node1" not in cluster.keys
    assert fake_node.asked("Drain") == fake_node.asked("Undrain") == []


def test_a_drain_on_the_partitioned_host_reports_that_it_is_pending(raftctl, fake_node):
    fake_node.answers["Put"] = Error("io.raftd.KV.NoQuorum", {"reason": "nothing was done"})
    result = raftctl("drain")
    assert result.code == 4
    assert "node1 is drained, but its services move only when it can write" in result.err


def test_an_undrain_on_the_partitioned_host_warns_about_an_unseen_request(
    raftctl, fake_node, cluster
):
    no_quorum = Error("io.raftd.KV.NoQuorum", {"reason": "nothing was done"})
    fake_node.answers["Range"] = lambda asked: (
        cluster.store.answers["Range"](asked) if asked.get("stale") else no_quorum
    )
    result = raftctl("undrain")
    assert result.code == 0
    assert "run `raftctl undrain node1` on that host too" in result.err


def test_explain_reports_that_its_records_may_be_outdated(raftctl, fake_node, cluster):
    fake_node.answers.update(
        GetEvents={"records": []}, History={"events": [], "more": False, "trimmed": 0}
    )
    assert "whether it still runs on node1" in raftctl("explain", "app").text
    cluster.status |= {"writable": False, "reason": "no quorum"}
    explanation = raftctl("explain", "app").text
    assert "whether this is still current" in explanation
    assert "app.service may be down: it was last recorded as running on node1" in explanation
    assert "(as last recorded)" in explanation


def test_a_move_waits_for_the_lease_of_a_dead_holder(raftctl, fake_node, cluster):
    cluster.report(1, units=(UNIT, "srv.mount"))
    cluster.status["members"][0]["last_contact_ms"] = 16_000
    cluster.status["findings"] = []
    cluster._move = lambda: Cluster._move(cluster)
    assert raftctl(*MOVE).code == 0
    assert fake_node.asked("Close") == []

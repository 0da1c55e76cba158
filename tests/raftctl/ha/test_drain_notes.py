"""Who has drained a node and why, and the causes of moves, as all commands show them."""

from __future__ import annotations

import json

import pytest

from raftctl.commands.ha import drain, units_show
from raftctl.output.command_connection import CommandConnection
from raftd.workloads import agents, reboots, run_notes, services
from raftd.workloads.drain_notes import DRAIN_NOTES
from raftd.workloads.keys import DRAINED, REBOOT, SERVICES, place_of, report_of
from raftd.workloads.services import AGENT_STOPPED, UNRECORDED, WAS_DRAINED, WAS_MOVED, Move
from tests.raftctl.ha.units_cluster import NOON_MS, cluster
from tests.support import canned

__all__ = ["cluster"]

UNIT = "app.service"
NOTE = f"{DRAIN_NOTES}node1"


@pytest.fixture(autouse=True)
def status(cluster, fake_node, monkeypatch):
    monkeypatch.delenv("SUDO_USER", raising=False)
    monkeypatch.setattr(units_show, "_on_this_host", lambda *_: ({}, None))
    status = canned.healthy()
    status["members"][0]["drained"] = True
    fake_node.answers["GetStatus"] = lambda _: {"status": status}
    fake_node.answers["GetEvents"] = {"records": []}
    cluster.keys[SERVICES + UNIT] = services.encode(Move("node1", "", services.FIRST_START))
    return status


def move(cluster, reason):
    for node in ("", "node2"):
        cluster.keys[SERVICES + UNIT] = services.encode(Move(node, "node1", reason))


def events(raftctl, kind):
    lines = map(json.loads, raftctl("events", "-o", "json").text.splitlines())
    return [line["text"] for line in lines if line["kind"] == kind]


def cause(raftctl):
    """Return the cause of the last move, on which the three commands must agree."""
    explained = json.loads(raftctl("explain", UNIT, "-o", "json").text)["cause"]
    shown = json.loads(raftctl("units", "show", UNIT, "-o", "json").text)["last_move"]
    assert shown["reason"] == explained
    assert events(raftctl, "unit")[-1].endswith(f" to {shown['node']}: {explained}")
    return explained


def drain_for_reboot(cluster, *, was_drained=False):
    cluster.keys[REBOOT] = reboots.encode(reboots.Turn("node1", "1", was_drained, NOON_MS)).decode()
    connection = CommandConnection()
    drain.run_drain(connection, for_reboot=True)


def test_a_drain_shows_the_user_the_node_and_the_reason(raftctl, cluster, monkeypatch):
    monkeypatch.setenv("SUDO_USER", "alice")
    cluster.store.node = "node3"
    assert raftctl("drain", "node1", "--reason", "new\x1b[2J disk").code == 0
    move(cluster, WAS_DRAINED)
    assert raftctl("drain", "node1").code == 0  # A repetition keeps the reason.
    details = "by root@node3 (sudo from alice): new\x1b[2J disk"
    assert cause(raftctl) == f"its node is drained {details}"
    assert events(raftctl, "drain") == [f"node1 was drained {details}"]
    for words in (["status"], ["events"], ["explain", UNIT]):
        assert "alice): new\\x1b[2J disk" in raftctl(*words, columns=200).text
    member = json.loads(raftctl("status", "-o", "json").text)["members"][0]
    assert (member["drained"], member["drain"]["reboot"]) == (True, False)


def test_a_long_reason_is_rejected_before_the_drain(raftctl, fake_node):
    result = raftctl("drain", "--reason", "x" * 201)
    assert (result.code, fake_node.asked("Drain")) == (2, [])
    assert "at most 200" in result.err


def test_a_drain_without_a_quorum_warns_that_its_reason_is_lost(raftctl, cluster, status):
    cluster.units = {}
    status["writable"] = False
    result = raftctl("drain", "--reason", "disk")
    assert (result.code, NOTE in cluster.keys) == (0, False)
    assert "cannot record the reason" in result.err


@pytest.mark.parametrize("reason", [WAS_DRAINED, WAS_MOVED, AGENT_STOPPED])
def test_a_rolling_reboot_is_not_shown_as_a_drain(raftctl, cluster, reason):
    drain_for_reboot(cluster)
    move(cluster, reason)
    assert "node1 is in a rolling reboot" in raftctl("status", "--check").text
    assert "node1 was taken out of service for a rolling reboot" in raftctl("status").text
    raftctl("drain", "--reason", "stay down")
    assert "node1 was drained by root@node1: stay down" in raftctl("status").text
    raftctl("undrain")
    assert cause(raftctl) == "its host was taken out of service for a rolling reboot by root@node1"


def test_a_reboot_leaves_the_drain_of_an_administrator_as_it_is(cluster):
    cluster.keys[f"{DRAINED}node1"] = ""
    drain_for_reboot(cluster, was_drained=True)
    assert NOTE not in cluster.keys


def test_a_move_that_precedes_the_drain_which_requested_it_belongs_to_it(
    raftctl, cluster, fake_node
):
    fake_node.answers["Drain"] = lambda _: move(cluster, WAS_MOVED) or {"name": "node1"}
    raftctl("drain")
    assert cause(raftctl) == "its node is drained by root@node1"


def test_an_earlier_move_does_not_belong_to_a_drain(raftctl, cluster):
    move(cluster, WAS_MOVED)
    raftctl("drain")
    assert cause(raftctl) == WAS_MOVED


def test_a_note_does_not_describe_a_later_drain(raftctl, cluster):
    raftctl("drain", "--reason", "old")
    del cluster.keys[f"{DRAINED}node1"]
    cluster.keys[f"{DRAINED}node1"] = ""
    move(cluster, WAS_DRAINED)
    assert cause(raftctl) == WAS_DRAINED
    assert "root@" not in raftctl("status").text


def test_an_undrain_keeps_the_note_of_a_newer_drain(raftctl, cluster):
    cluster.keys.update({f"{DRAINED}node1": "", NOTE: "old"})
    newer = {f"{DRAINED}node1": "", NOTE: "newer"}
    cluster.store.before_transaction(lambda: cluster.keys.update(newer))
    raftctl("undrain")
    assert cluster.keys.get(NOTE) == "newer"


def test_a_late_note_adds_its_host_at_the_time_of_its_run(raftctl, cluster):
    record = services.encode(Move("node2", "node1", UNRECORDED))
    cluster.store.set(SERVICES + UNIT, record, time_ms=NOON_MS + 50_000)
    note = run_notes.encode(run_notes.RunNote(40_000, "has failed (signal)", 30_000))
    cluster.store.set(run_notes.RUN_NOTES + UNIT, note, node="node3", time_ms=NOON_MS + 60_000)
    assert cause(raftctl) == "has failed (signal)"
    assert events(raftctl, "unit")[1:] == [
        f"{UNIT} moved from node1 to node3: {UNRECORDED}",
        f"{UNIT} moved from node3 to node2: has failed (signal)",
    ]


def test_all_commands_show_an_expired_lease(raftctl, cluster):
    cluster.store.set(place_of(UNIT, 9), "runs", lease=9, node="node1")
    cluster.store.node = "node2"
    cluster.store.revoke(9)
    cluster.keys[SERVICES + UNIT] = services.encode(Move("node2", "node1", UNRECORDED))
    assert cause(raftctl).endswith("its lease expired")


@pytest.mark.parametrize("boot, ending", [("a", ""), ("b", ", and its host then rebooted")])
def test_a_new_boot_id_shows_a_plain_reboot(raftctl, cluster, boot, ending):
    cluster.keys[report_of(UNIT, 1)] = agents.encode(agents.Report(boot="a"))
    move(cluster, AGENT_STOPPED)
    cluster.keys[report_of(UNIT, 4)] = agents.encode(agents.Report(boot=boot))
    assert cause(raftctl) == AGENT_STOPPED + ending

"""`raftctl reboot`: when a host takes the turn to reboot, and when it releases the turn."""

from __future__ import annotations

import json
import os
import sys
from typing import Any

import pytest

from raftctl.parsing import window
from tests.raftctl.conftest import Raftctl
from tests.raftctl.ha.reboot_cluster import NEEDED, NIGHTS, NOON, Cluster, cluster
from tests.support import canned
from tests.support.fake_daemon import Error, InProcessDaemon

__all__ = ["cluster"]


def test_a_host_that_needs_a_reboot_takes_the_turn_drains_and_reboots(
    cluster: Cluster, raftctl: Raftctl
) -> None:
    result = raftctl(*NEEDED)
    assert (result.code, result.err) == (0, "")
    assert cluster.done == ["take", "drain", "reboot"]
    assert cluster.turn == {
        "node": "node1",
        "boot": "boot1",
        "drained": False,
        "since_ms": NOON * 1000,
    }


def test_the_turn_is_released_only_when_the_health_checks_pass_after_the_reboot(
    cluster: Cluster, raftctl: Raftctl
) -> None:
    cluster.has_turn("node1")
    cluster.boot, cluster.needed = "boot2", False
    cluster.check = "/etc/raftd/healthy.d/web exited with status 1"
    result = raftctl(*NEEDED)
    assert (result.code, cluster.done) == (1, ["check"])
    assert "/etc/raftd/healthy.d/web exited with status 1: no other host may reboot" in result.err
    cluster.check = None
    assert raftctl(*NEEDED).code == 0
    assert cluster.done[1:] == ["check", "undrain", "free"]


def test_a_host_that_is_unhealthy_after_the_reboot_keeps_the_turn(
    cluster: Cluster, raftctl: Raftctl
) -> None:
    cluster.has_turn("node1")
    cluster.boot = "boot2"
    cluster.status["members"][0]["problem"] = "the disk is full"
    result = raftctl(*NEEDED)
    assert (result.code, cluster.done) == (6, [])
    assert "node1: the disk is full" in result.err


@pytest.mark.parametrize("output", [(), ("-o", "json")])
def test_a_pipe_receives_the_reason_during_the_wait(cluster, raftctl, output):
    cluster.has_turn("node2")
    received = []
    cluster.later = lambda: received.append(sys.stdout.bytes.getvalue())
    raftctl("reboot", "--wait", "10", *output)
    assert b"node2 has had the turn" in received[0]


def test_a_host_that_was_drained_before_stays_drained(cluster: Cluster, raftctl: Raftctl) -> None:
    cluster.status["members"][0]["drained"] = True
    raftctl(*NEEDED)
    cluster.boot, cluster.needed = "boot2", False
    raftctl(*NEEDED)
    assert cluster.done == ["take", "drain", "reboot", "check", "free"]


@pytest.mark.parametrize(("name", "is_undrained"), [("node1", False), ("node2", True)])
def test_a_host_that_is_drained_during_its_turn_stays_drained(
    cluster, raftctl, fake_node, name, is_undrained
):
    cluster.has_turn("node1")
    cluster.boot, cluster.needed = "boot2", False
    fake_node.answers["Drain"] = {"name": name}
    assert raftctl("drain", name).code == 0
    raftctl(*NEEDED)
    assert ("undrain" in cluster.done, cluster.turn) == (is_undrained, None)


def test_a_host_that_is_drained_during_its_health_checks_stays_drained(cluster, raftctl):
    cluster.has_turn("node1")
    cluster.boot, cluster.needed = "boot2", False
    cluster.failing_check = lambda: cluster.has_turn("node1", drained=True)
    raftctl(*NEEDED)
    assert cluster.done == ["free"]


def test_a_drain_leaves_a_turn_that_another_host_has_just_taken(cluster, raftctl):
    cluster.has_turn("node1")
    cluster.store.before_transaction(lambda: cluster.has_turn("node2"))
    result = raftctl("drain")
    assert (result.code, cluster.turn["node"]) == (6, "node2")
    assert "repeat the command" in result.err


def test_the_timer_reboots_only_if_needed_and_within_the_window(
    cluster: Cluster, raftctl: Raftctl
) -> None:
    result = raftctl(*NIGHTS)
    assert (result.code, result.text, result.err) == (0, "", ""), "the timer says nothing"
    assert "outside its maintenance window" in raftctl(*NIGHTS, terminal=True).text
    cluster.needed = False
    assert "this host does not need a reboot" in raftctl(*NEEDED, terminal=True).text
    assert json.loads(raftctl(*NEEDED, "-o", "json").text)["event"] == "nothing"
    assert cluster.done == []
    cluster.needed = True
    cluster.now += 14.5 * 3600
    raftctl(*NIGHTS)
    assert cluster.done == ["take", "drain", "reboot"]


def test_an_unused_turn_is_released_outside_the_window(cluster: Cluster, raftctl: Raftctl) -> None:
    """raftctl was killed after it had taken the turn, and the window has closed since."""
    cluster.has_turn("node1")
    assert raftctl(*NIGHTS).code == 0
    assert cluster.done == ["undrain", "free"]


def test_an_interrupted_reboot_continues_with_its_turn(cluster: Cluster, raftctl: Raftctl) -> None:
    cluster.has_turn("node1")
    raftctl(*NEEDED)
    assert cluster.done == ["drain", "reboot"]


def test_the_timer_does_not_wait_for_the_turn_of_another_host(
    cluster: Cluster, raftctl: Raftctl
) -> None:
    cluster.has_turn("node2")
    result = raftctl(*NEEDED)
    assert (result.code, cluster.done, cluster.now) == (0, [], NOON)
    assert result.text.startswith("node2 has had the turn to reboot since 2025-11-23T12:00:00Z: ")


@pytest.mark.parametrize("needed", [True, False])
def test_a_host_that_does_not_return_is_reported_by_all_others(
    cluster: Cluster, raftctl: Raftctl, needed: bool
) -> None:
    cluster.needed = needed
    cluster.status["members"][1] = canned.unknown("node2")
    cluster.has_turn("node2", minutes=29)
    assert raftctl(*NEEDED).code == 0
    cluster.has_turn("node2", minutes=31)
    result = raftctl(*NEEDED)
    assert (result.code, cluster.done) == (6, [])
    assert "it does not respond; run `raftctl kv delete raftd/reboot` to let other" in result.err


def test_the_turn_of_a_host_that_is_no_longer_a_member_is_free(
    cluster: Cluster, raftctl: Raftctl
) -> None:
    cluster.has_turn("node4", minutes=99)
    raftctl(*NEEDED)
    assert cluster.done == ["take", "drain", "reboot"]


def test_a_host_that_the_quorum_needs_refuses_to_reboot(cluster: Cluster, raftctl: Raftctl) -> None:
    cluster.status = canned.one_down()
    result = raftctl(*NEEDED)
    assert (result.code, cluster.done) == (6, [])
    assert "cannot write without node1: no response from node3" in result.err
    assert cluster.now >= NOON + 5, "it looks again until --timeout"
    cluster.status = canned.no_quorum()
    assert raftctl(*NEEDED).code == 6
    assert cluster.done == []


def test_the_quorum_is_checked_again_after_taking_the_turn(
    cluster: Cluster, raftctl: Raftctl, fake_node: InProcessDaemon
) -> None:
    take = fake_node.answers["Txn"]

    def fail(asked: dict[str, Any]) -> Any:
        cluster.status = canned.one_down()
        return take(asked)

    fake_node.answers["Txn"] = fail
    assert raftctl(*NEEDED).code == 6
    assert cluster.done == ["take", "undrain", "free"]


def test_a_host_that_cannot_be_drained_or_rebooted_releases_the_turn(
    cluster: Cluster, raftctl: Raftctl, fake_node: InProcessDaemon
) -> None:
    cluster.reboots = False
    assert raftctl(*NEEDED).code == 1
    assert cluster.done == ["take", "drain", "undrain", "free"]
    cluster.done.clear()
    fake_node.answers["Drain"] = Error("io.raftd.Node.Refused", {"reason": "no other can lead"})
    result = raftctl(*NEEDED)
    assert (result.code, cluster.done) == (6, ["take", "undrain", "free"])
    assert "no other can lead" in result.err


@pytest.mark.parametrize("words", [NEEDED, ("reboot", "--wait", "0")])
def test_a_host_whose_reboot_is_delayed_keeps_the_turn(
    cluster: Cluster, raftctl: Raftctl, words: tuple[str, ...]
) -> None:
    """Services can delay a shutdown for half a minute, during which the timer may run again."""
    cluster.needed = False
    raftctl("reboot")
    cluster.stopping = True
    cluster.done.clear()
    assert "this host is already rebooting" in "".join(map(str, raftctl(*words)))
    assert cluster.done == []


def test_a_host_that_shuts_down_although_systemctl_failed_keeps_the_turn(
    cluster: Cluster, raftctl: Raftctl
) -> None:
    cluster.reboots, cluster.stopping = False, True
    assert raftctl(*NEEDED).code == 1
    assert cluster.done == ["take", "drain"]


def test_a_host_does_not_reboot_if_another_host_takes_the_turn_first(
    cluster: Cluster, raftctl: Raftctl, fake_node: InProcessDaemon
) -> None:
    take = fake_node.answers["Txn"]

    def lose(asked: dict[str, Any]) -> Any:
        cluster.has_turn("node2")
        return take(asked)

    fake_node.answers["Txn"] = lose
    assert raftctl(*NEEDED).code == 0
    assert cluster.done == ["allow apt"], "it may have to wait for long"
    assert cluster.turn is not None
    assert cluster.turn["node"] == "node2"


def test_a_host_does_not_release_a_turn_that_another_host_has_just_taken(cluster, raftctl):
    """An administrator has deleted the key while this host was running its checks."""
    cluster.has_turn("node1")
    cluster.boot = "boot2"
    cluster.needed = False
    cluster.store.before_transaction(lambda: cluster.has_turn("node2"))
    assert raftctl(*NEEDED).code == 0
    assert cluster.turn == {"node": "node2", "boot": "boot1", "drained": False}


def test_the_turn_of_a_reboot_never_expires(cluster, raftctl):
    raftctl(*NEEDED)
    assert (cluster.done[0], cluster.turn_lease) == ("take", 0)


@pytest.mark.parametrize(
    "code", ["next-start-fails", "link-blocked", "data-deleted", "unit-not-enabled"]
)
def test_a_host_whose_node_would_not_come_back_refuses_to_reboot(cluster, raftctl, code):
    finding = canned.finding(code, "node1", "the cause", command="the command", host="node1")
    cluster.status["findings"] = [finding | {"blocks_reboot": True}]
    assert (raftctl(*NEEDED).code, cluster.done) == (6, [])


@pytest.mark.parametrize("blocks", [True, False])
def test_a_holder_refuses_to_reboot_if_all_standbys_fail_their_preflight(cluster, raftctl, blocks):
    finding = canned.finding(
        "preflight-failed", "app.service", "the cause", command="the command", host="node2"
    )
    cluster.status["findings"] = [finding | {"blocks_reboot": blocks, "muted": True}]
    result = raftctl(*NEEDED)
    assert (result.code, "reboot" in cluster.done) == ((6, False) if blocks else (0, True))
    assert ("the cause. On node2, run: the command" in result.err) == blocks


def test_a_host_refuses_to_reboot_if_an_upgraded_node_would_not_start(cluster, raftctl):
    cluster.status["members"][0]["version"] = "0.1.0"
    cluster.start_obstacle = lambda _node, at_boot: "its configuration is invalid"
    result = raftctl(*NEEDED)
    assert (result.code, cluster.done) == (6, [])
    assert "node1 would not come back: its configuration is invalid" in result.err


def test_the_timer_does_nothing_while_a_manual_reboot_is_waiting(
    cluster: Cluster, raftctl: Raftctl
) -> None:
    cluster.alone = False
    result = raftctl(*NEEDED)
    assert (result.code, cluster.done) == (0, [])
    assert result.text == "another `raftctl reboot` is running on this host\n"


def test_a_reboot_waits_while_packages_are_being_installed(
    cluster: Cluster, raftctl: Raftctl
) -> None:
    cluster.installing = True
    result = raftctl(*NEEDED)
    assert (result.code, cluster.done) == (0, [])
    assert "apt or dpkg" in result.text


# manual reboots


def test_a_manual_reboot_waits_until_the_other_host_is_back(
    cluster: Cluster, raftctl: Raftctl
) -> None:
    cluster.needed = False
    cluster.has_turn("node2")

    def come_back() -> None:
        if cluster.now > NOON + 60:
            cluster.end_turn()

    cluster.later = come_back
    result = raftctl("reboot")
    assert (result.code, cluster.done) == (0, ["take", "drain", "reboot"])
    assert result.text.count("node2 has had the turn to reboot") == 1


def test_a_manual_reboot_gives_up_after_its_wait_or_when_the_turn_is_overdue(
    cluster: Cluster, raftctl: Raftctl
) -> None:
    cluster.has_turn("node2")
    result = raftctl("reboot", "--wait", "1min")
    assert (result.code, cluster.done, cluster.now) == (6, [], NOON + 60)
    assert result.err.startswith("raftctl: refused: node2 has had the turn to reboot since")
    assert raftctl("reboot", "--wait", "0").code == 6
    assert cluster.now == NOON + 60
    assert raftctl("reboot").code == 6
    assert cluster.now > NOON + 30 * 60, "by then something is wrong"


def test_a_manual_reboot_requires_the_timer_that_releases_the_turn(
    cluster: Cluster, raftctl: Raftctl
) -> None:
    cluster.enabled = False
    result = raftctl("reboot")
    assert (result.code, cluster.done) == (6, [])
    assert "systemctl enable --now raftd-reboot.timer" in result.err


def test_only_root_may_reboot_but_every_user_may_show_the_turn(
    cluster: Cluster, raftctl: Raftctl, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    assert (raftctl("reboot").code, raftctl(*NEEDED).code, cluster.done) == (7, 7, [])
    assert raftctl("reboot", "--status").text == "no reboot is in progress\n"
    assert json.loads(raftctl("reboot", "--status", "-o", "json").text) == {"turn": None}
    cluster.has_turn("node2")
    assert "since 2025-11-23T12:00:00Z: its node is healthy;" in raftctl("reboot", "--status").text
    found = json.loads(raftctl("reboot", "--status", "-o", "json").text)
    assert found == {"turn": {"node": "node2", "since_ms": int(NOON * 1000)}}


def test_an_invalid_record_of_the_turn_prevents_all_reboots(
    cluster: Cluster, raftctl: Raftctl
) -> None:
    cluster.store.set("raftd/reboot", '{"until": "monday"}')
    result = raftctl(*NEEDED)
    assert (result.code, cluster.done) == (6, [])
    assert "`raftctl kv delete raftd/reboot`" in result.err


# the window


@pytest.mark.parametrize(
    ("text", "inside", "outside"),
    [
        ("02:00-05:00", "02:00 04:59", "01:59 05:00 14:00"),
        ("22:30-4:00", "22:30 00:00 03:59", "22:29 04:00 12:00"),
        ("00:00-24:00", "00:00 12:00 23:59", ""),
        ("never", "", "00:00 12:00"),
    ],
)
def test_a_window_begins_with_its_first_minute_and_may_last_over_midnight(
    text: str, inside: str, outside: str
) -> None:
    hours = window.parse(text)
    for times, expected in ((inside, True), (outside, False)):
        for each in times.split():
            hour, minute = map(int, each.split(":"))
            assert hours.contains((hour * 60 + minute) * 60) is expected, each


@pytest.mark.parametrize(
    "text",
    ["25:00-05:00", "02:00", "02:00-", "02:60-05:00", "02:00-02:00", "2-5", "24:01-05:00", ""],
)
def test_a_wrong_window_is_refused(cluster: Cluster, raftctl: Raftctl, text: str) -> None:
    result = raftctl(*NEEDED, "--window", text)
    assert (result.code, cluster.done) == (2, [])
    assert f"{text!r} is not a time window such as 02:00-05:00, or never." in result.err


def test_a_window_requires_when_needed(raftctl: Raftctl) -> None:
    assert raftctl("reboot", "--window", "02:00-05:00").code == 2


# raftctl status


def test_a_member_that_keeps_the_turn_has_a_warning_in_the_json_status(
    cluster: Cluster, raftctl: Raftctl, monkeypatch: pytest.MonkeyPatch
) -> None:
    def warnings() -> list[list[str]]:
        members = json.loads(raftctl("status", "-o", "json").out)["members"]
        return [member["warnings"] for member in members]

    monkeypatch.setattr("time.time_ns", lambda: int(NOON * 1e9))
    cluster.has_turn("node2", minutes=29)
    assert warnings() == [[], [], []]
    cluster.has_turn("node2", minutes=45)
    assert warnings() == [
        [],
        ["has had the turn to reboot for 45 min, which blocks other hosts"],
        [],
    ]


def test_the_age_of_a_turn_is_measured_by_the_clocks_of_most_hosts(raftctl, cluster):
    """This host's clock is a day ahead."""
    cluster.now += 86_400
    for member in cluster.status["members"]:
        member["clock_ms"] = 0 if member["name"] == "node1" else -86_400_000
    cluster.has_turn("node2", since_ms=int(NOON * 1000))
    assert raftctl(*NEEDED).code == 0
    cluster.end_turn()
    raftctl(*NEEDED)
    assert cluster.turn["since_ms"] == NOON * 1000

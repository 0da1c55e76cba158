"""`raftctl units stop` and `start`, and what the other commands do with a stopped set."""

from __future__ import annotations

import json

import pytest

from raftd.ha.base.exit_codes import ExitCode
from raftd.workloads import agents, stops
from raftd.workloads.keys import (
    HOLDS,
    MOVES,
    SERVICES,
    STOPS,
    claim_of,
    hosts_of,
    place_of,
    report_of,
)
from raftd.workloads.set_records import DataClaim
from raftd.workloads.status import QueueStatus
from raftd.workloads.stops import Stop
from tests.raftctl.ha.units_cluster import NOON_MS, cluster
from tests.support import canned

__all__ = ["cluster"]
APP = "app.service"
REQUEST = STOPS + APP
STOPPED = Stop("alice@node3", NOON_MS, confirmed=True)
IDLE = [("node1", QueueStatus.STOPPED), ("node2", QueueStatus.WAITS)]


@pytest.fixture(autouse=True)
def current_agents(cluster):
    del cluster.units["db.service"]
    for lease in (1, 2):
        cluster.keys[report_of(APP, lease)] = agents.encode(agents.Report("waiting", machine="1"))


@pytest.fixture
def obeying(cluster, fake_node):
    """The agents follow the request."""

    def locks(asked):
        if REQUEST in cluster.keys:
            stop = stops.decode(cluster.keys[REQUEST])
            cluster.keys[REQUEST] = stops.encode(stop._replace(confirmed=True))
            cluster.units[APP] = IDLE
        else:
            cluster.units[APP] = [("node1", cluster.arrives), ("node2", QueueStatus.WAITS)]
            cluster.keys[report_of(APP, 1)] = agents.encode(agents.Report("running", machine="1"))
        return cluster.locks(asked)

    fake_node.answers["Locks"] = locks


@pytest.fixture
def stopped(cluster):
    cluster.keys[REQUEST] = stops.encode(STOPPED)
    cluster.units[APP] = IDLE


def test_stop_and_start_can_be_repeated(raftctl, cluster, obeying, monkeypatch):
    monkeypatch.setenv("SUDO_USER", "alice")
    assert "is stopped until you run `raftctl units start" in raftctl("units", "stop", "app").text
    monkeypatch.setenv("SUDO_USER", "bob")
    printed = json.loads(raftctl("units", "stop", "app", "-o", "json").text)
    assert printed["stopped"]["confirmed"]
    assert printed["stopped"]["by"].endswith("(sudo from alice)")
    for _ in range(2):
        assert raftctl("units", "start", "app").text == "node1 runs app.service\n"
    assert REQUEST not in cluster.keys


@pytest.mark.parametrize(
    ("state", "reason"),
    [
        ("runs", "node1 has not finished stopping it"),
        ("waits", "node1 has not finished stopping it"),
        ("cannot stop srv.mount", "node1 cannot stop srv.mount"),
    ],
)
def test_stop_says_that_it_cannot_confirm_the_stop(raftctl, cluster, state, reason):
    cluster.units[APP][0] = ("node1", state)
    result = raftctl("--timeout", "2s", "units", "stop", "app")
    assert (result.code, reason in result.err) == (ExitCode.OUTCOME_UNKNOWN, True)
    assert "is stopping app.service" in raftctl("units").text


def test_a_disk_that_a_lost_host_has_not_released_is_no_confirmed_stop(raftctl, cluster, stopped):
    claim = DataClaim("node3", in_use=("srv.mount",))
    cluster.keys[claim_of(APP)] = json.dumps(claim._asdict())
    result = raftctl("units", "stop", "app")
    assert (result.code, "node3 has not released" in result.err) == (ExitCode.OUTCOME_UNKNOWN, True)


@pytest.mark.parametrize(
    ("report", "reason"),
    [(agents.Report("waiting"), "is from raftd 0.7"), (agents.Report(), "has not reported")],
)
def test_stop_refuses_unless_each_agent_obeys(raftctl, cluster, report, reason):
    cluster.keys[report_of(APP, 2)] = agents.encode(report)
    result = raftctl("units", "stop", "app")
    assert (result.code, f"on node2 {reason}" in result.err) == (ExitCode.REFUSED, True)
    assert REQUEST not in cluster.keys


def test_stop_refuses_if_maintenance_mode_has_just_been_requested(raftctl, cluster):
    cluster.store.before_transaction(lambda: cluster.store.set(HOLDS + APP, "{}"))
    result = raftctl("--timeout", "1s", "units", "stop", "app")
    assert REQUEST not in cluster.keys
    assert (result.code, "maintenance mode" in result.err) == (ExitCode.REFUSED, True)


def test_stop_keeps_the_request_of_a_faster_administrator(raftctl, cluster):
    cluster.store.before_transaction(lambda: cluster.store.set(REQUEST, stops.encode(STOPPED)))
    raftctl("--timeout", "1s", "units", "stop", "app")
    assert stops.decode(cluster.keys[REQUEST]) == STOPPED


@pytest.mark.parametrize("command", [("hold", "app"), ("move", "app", "node2")])
def test_a_stopped_set_is_neither_held_nor_moved(raftctl, cluster, stopped, command):
    result = raftctl("units", *command)
    assert "first run `raftctl units start app.service`" in result.err
    assert (result.code, {HOLDS + APP, MOVES + APP} & {*cluster.keys}) == (ExitCode.REFUSED, set())


@pytest.fixture
def without_agents(cluster):
    cluster.units.clear()
    cluster.keys[SERVICES + APP] = "{}"


def test_a_set_without_agents_can_be_stopped_but_does_not_start(raftctl, without_agents):
    assert raftctl("units", "stop", "app").code == 0
    assert "stopped" in raftctl("units").text.splitlines()[1]
    result = raftctl("units", "start", "app")
    assert (result.code, "it has no agent" in result.err) == (ExitCode.FAILED, True)
    assert raftctl("units", "stop", "unknown").code == ExitCode.NOT_FOUND


def test_stop_leaves_the_confirmation_to_an_agent_that_has_just_joined(
    raftctl, cluster, without_agents
):
    cluster.store.before_transaction(lambda: cluster.store.set(place_of(APP, 1), "waits"), 2)
    assert raftctl("--timeout", "1s", "units", "stop", "app").code == ExitCode.OUTCOME_UNKNOWN


def test_stop_does_not_bring_back_a_request_that_was_just_deleted(raftctl, cluster, without_agents):
    cluster.store.before_transaction(lambda: cluster.store.set(REQUEST, None), 2)
    assert raftctl("units", "stop", "app").code == ExitCode.COMPARE_FAILED
    assert REQUEST not in cluster.keys


def test_units_and_status_show_who_has_stopped_a_set(raftctl, fake_node, stopped):
    _, row, hint = raftctl("units").text.splitlines()
    assert row.split()[:3] == [APP, "-", "stopped"]
    assert hint.startswith("alice@node3 has stopped app.service")
    listed = json.loads(raftctl("units", "-o", "json").text)
    assert (listed["node"], listed["state"]) == ("", "stopped")
    assert listed["stopped"] == STOPPED._asdict()

    status = canned.healthy() | {"stopped_units": [{"unit": APP, **STOPPED._asdict()}]}
    fake_node.answers["GetStatus"] = {"status": status}
    assert "app.service, by alice@node3 at" in raftctl("status").text
    check = raftctl("status", "--check")
    assert (check.code, "alice@node3 has stopped app.service" in check.text) == (0, True)


def test_a_drain_does_not_wait_for_a_stopped_set(raftctl, cluster, stopped):
    cluster._move = lambda: None
    result = raftctl("drain", "node1", "--strict")
    assert (result.code, APP in result.text) == (0, False)


def test_start_does_not_mistake_a_slow_stop_for_a_running_set(raftctl, cluster):
    cluster.keys[REQUEST] = stops.encode(Stop())
    cluster.keys[report_of(APP, 1)] = agents.encode(agents.Report(agents.STOPPING, machine="1"))
    result = raftctl("--timeout", "5s", "units", "start", "app")
    assert (result.code, "is not running yet" in result.err) == (ExitCode.OUTCOME_UNKNOWN, True)


def test_forget_keeps_the_stop_while_a_member_has_the_set(raftctl, cluster, stopped):
    cluster.units.clear()
    for node in ("node3", "former-member"):
        cluster.keys[hosts_of(APP) + node] = ""
    result = raftctl("units", "forget", "app")
    assert REQUEST in cluster.keys
    assert (result.code, "would then start on node3:" in result.err) == (ExitCode.REFUSED, True)
    del cluster.keys[hosts_of(APP) + "node3"]
    assert (raftctl("units", "forget", "app").code, REQUEST in cluster.keys) == (0, False)


def test_the_history_shows_a_stop_that_has_prolonged_an_outage(raftctl, cluster, fake_node):
    fake_node.answers["GetEvents"] = {"records": []}
    store = cluster.store
    cluster.units.clear()
    cluster.keys[SERVICES + APP] = "{}"
    changes = [
        (place_of(APP, 5), "runs"),
        (place_of(APP, 5), None),
        (REQUEST, stops.encode(STOPPED._replace(confirmed=False))),
        (REQUEST, stops.encode(STOPPED)),
        (REQUEST, None),
        (place_of(APP, 6), "runs"),
        (place_of(APP, 6), None),
    ]
    for minute, (key, value) in enumerate(changes):
        store.set(key, value, time_ms=NOON_MS + minute * 60_000)
    events = [json.loads(line) for line in raftctl("events", "-o", "json").text.splitlines()]
    outage, requested, ended, later_outage = (event for event in events if event["unit"])
    assert "alice@node3 kept it stopped" in outage["text"]
    assert requested["text"] == "alice@node3 requested the stop of app.service on all hosts"
    assert (ended["kind"], later_outage["outage"]["stopped_by"]) == ("stop-ended", None)

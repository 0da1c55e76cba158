"""`raftctl explain` and `raftctl events`. tests/raftd/node/test_events.py has the causes of
elections."""

from __future__ import annotations

import json

import pytest

from raftd.workloads import agents
from raftd.workloads.keys import BOOTS, place_of, report_of
from raftd.workloads.services import UNRECORDED, Move, encode
from raftd.workloads.status import QueueStatus
from tests.raftctl.monitoring.unit_history import FIRST, KEY, LOCK, serve
from tests.support import canned


def test_the_move_of_a_failed_service_is_explained_with_its_cause(daemon, raftctl):
    reason = "has failed \x1b[2J"
    stop, start = (encode(Move(node, "a", reason)) for node in ("", "b"))
    serve(daemon, FIRST, (KEY, "a", stop), (f"{LOCK}/3", "c", "is broken: no"), (KEY, "b", start))
    text = raftctl("explain", "web").text
    for part in (
        "moved from a to b",
        "on a: has failed \\x1b",
        "unknown time",
        "on c: is broken: no",
    ):
        assert part in text
    assert "Not known" not in text
    listed = raftctl("events", "-o", "json")
    kinds = [json.loads(line)["kind"] for line in listed.text.splitlines()]
    assert kinds == ["leader", "unit", "unit"]
    assert "the events of a are missing" in listed.err
    assert raftctl("events", "--since", "7d", "-o", "json").text == ""


@pytest.mark.parametrize("later", [[], [(KEY, "b", encode(Move("b", "a", "it lost the lock")))]])
def test_the_cause_is_unknown_if_the_agent_recorded_no_reason(daemon, raftctl, later):
    serve(daemon, (KEY, "a", "no JSON"), FIRST, *later)
    found = json.loads(raftctl("explain", "web", "-o", "json").text)
    assert "stored no reason" in found["unknown"]
    assert (found["evidence"], found["down_ms"]) == (["a does not answer"], None)


def report(lease, node, **fields):
    return report_of("web.service", lease), node, agents.encode(agents.Report(**fields))


def place(lease, node, state):
    return place_of("web.service", lease), node, state


def failover(reason, *changes):
    """Return a history in which a serves for 20 s, and b takes over 2 s after the last change."""
    start = (KEY, "b", encode(Move("b", "a", reason)))
    idle = [("other", "a", "x")] * 20
    return FIRST, place(7, "a", "runs"), *idle, *changes, start, place(1, "b", "runs")


@pytest.mark.parametrize("is_service", [False, True])
@pytest.mark.parametrize("is_reported", [False, True])
def test_a_failed_check_counts_from_the_last_passing_probe(
    daemon, raftctl, is_service, is_reported
):
    fields = {"check": agents.CHECK_FAILS, "last_pass_ms": 8000} if is_reported else {}
    reason = "has failed (check: status 1)" if is_service else QueueStatus.AILING
    changes = [
        place(7, "a", QueueStatus.RUNS if is_service else QueueStatus.AILING),
        report(7, "a", phase=agents.RUNNING, **fields),
        report(7, "a", phase=agents.STOPPING, **fields),
        (KEY, "a", encode(Move("", "a", reason))),
    ]
    serve(daemon, *failover(reason, *changes))
    text = " ".join(raftctl("explain", "web").text.split())
    length = f"at least {3 if is_service else 5}.0 s"
    if is_reported:
        length = f"{4 if is_service else 5}.0 s to 12 s"
    assert f"Down for {length}" in text
    assert f"for {length}: the check failed on a" in text


@pytest.mark.parametrize(("deleter", "is_silent"), [("b", True), ("a", False), ("", False)])
def test_only_an_expired_lease_shows_that_a_host_was_silent(daemon, raftctl, deleter, is_silent):
    settings = report(7, "a", in_effect=("ttl = 15s",))
    serve(daemon, settings, *failover(UNRECORDED, place(7, deleter, None)))
    found = json.loads(raftctl("explain", "web", "-o", "json").text)
    assert ("stopped responding" in found["cause"]) == is_silent
    assert found["cause"] in raftctl("events", "-o", "json").text
    assert ("a stopped responding" in found["outage"]["text"]) == is_silent
    assert found["outage"]["duration_ms"] == 2000 + 15_000 * is_silent
    assert found["outage"]["earliest_ms"] is None
    length = "17 s, unless a kept serving while out of contact" if is_silent else "2.0 s"
    assert found["outage"]["length"] == f"at least {length}"
    assert found["outage"]["text"].startswith("from an unknown time until")


@pytest.mark.parametrize(
    ("change", "is_down"),
    [
        (place(2, "b", "waits"), True),
        ((f"{BOOTS}b", "b", "second"), True),
        ((f"{BOOTS}b", "b", "first"), False),
        ((f"{BOOTS}a", "a", "second"), False),
        (place(2, "a", "waits"), False),
        (place(2, "b", QueueStatus.HELD_SILENT), False),
    ],
)
def test_the_lock_of_a_previous_agent_is_an_ongoing_outage(daemon, raftctl, change, is_down):
    serve(daemon, place(1, "b", "runs"), report(1, "b", boot="first"), change)
    text = raftctl("explain", "web", columns=200).text
    assert ("runs on b" in text) == ("b: runs" in text) == (not is_down)
    assert ("(ongoing)" in text) == is_down


def test_an_expiry_is_still_the_cause_after_a_quick_reboot(daemon, raftctl):
    settings = report(7, "a", in_effect=("ttl = 15s",))
    serve(daemon, settings, *failover(UNRECORDED, place(8, "a", "waits"), place(7, "b", None)))
    explanation = json.loads(raftctl("explain", "web", "-o", "json").text)
    assert "stopped responding" in explanation["cause"]
    assert explanation["outage"]["duration_ms"] == 17_000
    assert (explanation["runs_on"], explanation["later_outage"]) == ("b", None)


def test_an_outage_after_the_last_move_is_told_apart_from_it(daemon, raftctl):
    move = failover("has failed", place(7, "a", "has failed (signal)"))
    standby = place(3, "c", "is broken: no")
    serve(daemon, *move, standby, place(1, "c", None), place(2, "b", "runs"))
    text = " ".join(raftctl("explain", "web").text.split())
    assert "Latest an outage on b, from an unknown time" in text
    assert "Cause of the earlier move: on a: has failed Down during the earlier move" in text
    assert "Next on b: journalctl" in text
    assert "Seen on a" not in text


def test_one_report_can_date_a_stop_and_the_next_start(daemon, raftctl):
    idle = [("other", "a", "x")] * 20
    ages = report(1, "b", last_up_age_ms=16_000, stop_age_ms=12_000, start_age_ms=1000)
    serve(daemon, place(7, "b", "runs"), *idle, place(7, "b", None), place(1, "b", "runs"), ages)
    (outage,) = json.loads(raftctl("explain", "web", "-o", "json").text)["outages"]
    assert outage["length"] == "11 s to 15 s"
    assert outage["text"].startswith("from 1970-01-01T00:00:08Z at the earliest until")


@pytest.mark.parametrize("has_wrong_check", [False, True])
def test_an_outage_lists_the_hosts_whose_check_never_passed(daemon, raftctl, has_wrong_check):
    starting = {"phase": agents.STARTING, "check": agents.CHECK_PENDING}
    attempt = [report(3, "c", **starting), place(3, "c", None)] if has_wrong_check else []
    serve(daemon, *failover("moved", place(7, "a", None), *attempt, report(1, "b", **starting)))
    text = " ".join(raftctl("explain", "web").text.split())
    caveat = "without a passing check on c counts, even if clients were served"
    assert text.count(caveat) == text.count("passing check") == (2 if has_wrong_check else 0)


@pytest.mark.parametrize(
    ("state", "lengths"), [("waits", ["at least 2.0 s"]), (QueueStatus.HELD, [])]
)
def test_the_time_between_a_backup_and_its_restore_is_no_outage(daemon, raftctl, state, lengths):
    serve(daemon, *failover(UNRECORDED, place(7, "a", state), place(7, "", None)))
    explanation = json.loads(raftctl("explain", "web", "-o", "json").text)
    assert [outage["length"] for outage in explanation["outages"]] == lengths


@pytest.mark.parametrize(
    ("ages", "length"),
    [({"last_up_age_ms": 11_000, "stop_age_ms": 10_000}, "12 s to 13 s"), ({}, "at least 2.0 s")],
    ids=["complete", "trimmed, or from an earlier release"],
)
def test_only_an_observation_gives_an_upper_bound(daemon, raftctl, ages, length):
    serve(daemon, *failover("has failed", report(7, "a", phase=agents.STOPPING, **ages)))
    explanation = json.loads(raftctl("explain", "web", "-o", "json").text)
    assert explanation["outage"]["length"] == length


@pytest.mark.parametrize(
    ("fields", "seen", "is_blamed"),
    [
        ({"check": "pending"}, "Hosts b: its check has no result yet", False),
        ({"check": "fails", "check_failure": "status 7"}, "on b: its check fails (status 7)", True),
        ({"check": "fails", "exclusive": True}, "Hosts b: its check fails", False),
        ({}, "on b: no probe had passed", False),
    ],
)
def test_a_standby_is_blamed_only_for_a_reported_failure(daemon, raftctl, fields, seen, is_blamed):
    key, _, value = written = report(1, "b", **fields)
    serve(daemon, place(1, "b", QueueStatus.UNFIT), written)
    daemon.answers["Locks"]["claims"][0]["process"] = canned.base64(QueueStatus.UNFIT.encode())
    daemon.answers["Range"]["items"].append(canned.item(key.encode(), value.encode()))
    text = " ".join(raftctl("explain", "web").text.split())
    assert seen in text
    assert ("Next on b" in text) == ("Seen on b: its check fails" in text) == is_blamed


@pytest.mark.parametrize("is_earlier", [False, True])
def test_a_reset_is_the_cause_unless_it_came_before_the_last_start(daemon, raftctl, is_earlier):
    reset = ("raftd/agents/web.service/1", "a", agents.encode(agents.Report(reset_ms=1500)))
    start = (KEY, "b", encode(Move("b", "a", UNRECORDED)))
    serve(daemon, *[reset] * is_earlier, FIRST, start, reset)
    found = json.loads(raftctl("explain", "web", "-o", "json").text)
    assert ("watchdog reset" in found["cause"]) != is_earlier
    assert (found["unknown"] is None) != is_earlier


@pytest.mark.parametrize("is_repaired", [False, True])
def test_a_standby_is_not_blamed_for_an_obstacle_that_has_gone(daemon, raftctl, is_repaired):
    obstacle = place(3, "c", f"{QueueStatus.CANNOT_START}/usr/bin/web is missing")
    repair = [place(3, "c", QueueStatus.WAITS)] if is_repaired else []
    serve(daemon, FIRST, obstacle, *repair, (KEY, "b", encode(Move("b", "a", UNRECORDED))))
    assert ("is missing" in raftctl("explain", "web").text) != is_repaired


def test_a_reset_that_is_reported_late_does_not_explain_a_later_move(daemon, raftctl):
    key = "raftd/agents/web.service/1"
    before_start = (key, "b", agents.encode(agents.Report()))
    old_reset = (key, "c", agents.encode(agents.Report(reset_ms=1)))
    serve(daemon, before_start, FIRST, old_reset, (KEY, "b", encode(Move("b", "a", UNRECORDED))))
    assert "watchdog" not in raftctl("explain", "web").text


@pytest.mark.parametrize(
    ("words", "code", "said"),
    [
        (["explain"], 0, "a does not answer"),
        (["explain", "0"], 5, "of term 0"),
        (["explain", "mail"], 5, "no records for mail.service"),
        (["explain", "a b"], 2, "not a valid unit name"),
        (["events", "--since", "soon"], 2, "not a duration"),
    ],
)
def test_each_form_of_the_arguments_has_its_message_and_exit_status(
    daemon, raftctl, words, code, said
):
    serve(daemon)
    result = raftctl(*words)
    assert result.code == code
    assert said in result.text + result.err

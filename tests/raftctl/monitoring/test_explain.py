"""`raftctl explain` and `raftctl events`. tests/raftd/node/test_events.py has the causes of
elections."""

from __future__ import annotations

import json

import pytest

from raftd.ha.cluster.encoding import from_wire, wire
from raftd.workloads import agents
from raftd.workloads.services import UNRECORDED, Move, encode

KEY, LOCK = "raftd/services/web.service", "raftd/units/web.service"
FIRST = (KEY, "a", encode(Move("a", "", "first start")))


def serve(daemon, *changes):
    events = [
        {
            "revision": n,
            "time_ms": n * 1000,
            "key": wire(key.encode()),
            "node": node,
            "value": wire(value.encode()),
        }
        for n, (key, node, value) in enumerate(changes, 1)
    ]

    def history(asked):
        assert asked["stale"]
        found = [e for e in events[::-1] if from_wire(e["key"]).startswith(from_wire(asked["key"]))]
        return {
            "events": [{"created": 1, "version": 1, "uid": 0} | e for e in found],
            "more": False,
        }

    claim = {"lock": wire(LOCK.encode()), "process": wire(b"runs"), "lease": 1, "since_ms": 0}
    elected = {"kind": "leader", "time_ms": 5, "term": 1, "leader": "b", "of_a_later_release": 1}
    records = [
        {"node": "b", "events": [elected]},
        {"node": "a", "events": [], "missing": "does not answer"},
    ]
    daemon.answers["History"] = history
    daemon.answers["Range"] = {"items": [], "more": False}
    daemon.answers["Locks"] = {"claims": [claim | {"node": "b"}]}
    daemon.answers["GetEvents"] = {"records": records}


def test_failed_service(daemon, raftctl):
    reason = "has failed \x1b[2J"
    stop, start = (encode(Move(node, "a", reason)) for node in ("", "b"))
    serve(daemon, FIRST, (KEY, "a", stop), (f"{LOCK}/3", "c", "is broken: no"), (KEY, "b", start))
    text = raftctl("explain", "web").text
    for part in ("moved from a to b", "on a: has failed \\x1b", "2.0 s", "on c: is broken: no"):
        assert part in text
    assert "Not known" not in text
    listed = raftctl("events", "-o", "json")
    kinds = [json.loads(line)["kind"] for line in listed.text.splitlines()]
    assert kinds == ["leader", "unit", "unit"]
    assert "the events of a are missing" in listed.err
    assert raftctl("events", "--since", "7d", "-o", "json").text == ""


@pytest.mark.parametrize("later", [[], [(KEY, "b", encode(Move("b", "a", "it lost the lock")))]])
def test_host_that_recorded_nothing(daemon, raftctl, later):
    serve(daemon, (KEY, "a", "no JSON"), FIRST, *later)
    found = json.loads(raftctl("explain", "web", "-o", "json").text)
    assert "recorded no reason" in found["unknown"]
    assert (found["evidence"], found["down_ms"]) == (["a does not answer"], None)


@pytest.mark.parametrize("is_earlier", [False, True])
def test_a_reset_is_the_cause_unless_it_came_before_the_last_start(daemon, raftctl, is_earlier):
    reset = ("raftd/agents/web.service/1", "a", agents.encode(agents.Report(reset_ms=1500)))
    start = (KEY, "b", encode(Move("b", "a", UNRECORDED)))
    serve(daemon, *[reset] * is_earlier, FIRST, start, reset)
    found = json.loads(raftctl("explain", "web", "-o", "json").text)
    assert ("watchdog reset" in found["cause"]) != is_earlier
    assert (found["unknown"] is None) != is_earlier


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
def test_arguments(daemon, raftctl, words, code, said):
    serve(daemon)
    result = raftctl(*words)
    assert result.code == code
    assert said in result.text + result.err

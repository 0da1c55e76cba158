"""`raftctl status --check`: one line and an exit code for monitoring."""

from __future__ import annotations

import json
from typing import Any

import pytest

from tests.raftctl.conftest import Raftctl
from tests.support import canned
from tests.support.fake_daemon import SILENCE, Error, FakeDaemon

_CLOCK = "its clock is 3600.0 s ahead of the others"
_WARNING = canned.member_finding("member-warning", "node3", _CLOCK)
_PROBLEM = canned.member_finding("member-problem", "node3", "disk full")


def _with(*findings: dict[str, Any], **fields: Any) -> dict[str, Any]:
    status = canned.healthy() | {"findings": findings}
    status["members"][2] |= fields
    return status


@pytest.mark.parametrize(
    ("status", "code", "line"),
    [
        (canned.healthy(), 0, "OK: node2 leads, the cluster tolerates 1 more failure"),
        (
            _with(drained=True),
            0,
            "OK: node2 leads, the cluster tolerates 1 more failure; node3 is drained",
        ),
        (canned.one_down(), 1, "WARNING: node3: does not respond"),
        (_with(_WARNING), 1, f"WARNING: node3: {_CLOCK}"),
        (
            _with(_PROBLEM, _WARNING),
            1,
            "WARNING: node3: disk full (and 1 more: see raftctl status)",
        ),
        (
            canned.no_quorum(),
            2,
            "CRITICAL: cannot write: no quorum: 1 of 3 voters answers, 2 are needed",
        ),
    ],
)
def test_each_status_has_its_exit_code_and_line(
    daemon: FakeDaemon, raftctl: Raftctl, status: dict[str, Any], code: int, line: str
) -> None:
    daemon.answers["GetStatus"] = {"status": status}
    result = raftctl("status", "--check")
    assert (result.code, result.text, result.err) == (code, f"RAFTD {line}\n", "")
    state, _, reason = line.partition(": ")
    found = raftctl("status", "--check", "-o", "json")
    assert (found.code, json.loads(found.out)) == (code, {"state": state.lower(), "reason": reason})


def test_a_single_node_is_ok(daemon: FakeDaemon, raftctl: Raftctl) -> None:
    """It cannot tolerate a failure, and this is intended."""
    alone = {"voters": 1, "quorum": 1, "failures_tolerated": 0, "must_not_stop": ["node1"]}
    status = canned.healthy() | alone | {"members": [canned.member("node1", role="leader")]}
    daemon.answers["GetStatus"] = {"status": status}
    assert raftctl("status", "--check").code == 0


@pytest.mark.system
def test_no_node_is_critical(raftctl: Raftctl) -> None:
    result = raftctl("status", "--check")
    assert (result.code, result.err) == (2, "")
    assert result.text.startswith("RAFTD CRITICAL: No raftd node is running on this host; ")


@pytest.mark.parametrize(
    ("answer", "code"),
    [
        (SILENCE, 2),
        (Error("org.varlink.service.PermissionDenied"), 3),
        ({}, 3),
        ({"status": {}}, 3),
    ],
)
def test_a_node_that_does_not_answer_is_reported_in_one_line(
    daemon: FakeDaemon, raftctl: Raftctl, answer: object, code: int
) -> None:
    daemon.answers["GetStatus"] = answer
    result = raftctl("--timeout", "0.1" if answer is SILENCE else "20", "status", "--check")
    assert (result.code, result.err) == (code, "")
    assert result.text.count("\n") == 1

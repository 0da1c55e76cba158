"""`raftctl status`, `members`, `leader`, `version`, `reload`."""

from __future__ import annotations

import json
import re
from typing import Any

import pytest

from raftctl.output import status_view
from raftd import __version__
from tests.raftctl.conftest import Golden, Raftctl
from tests.support import canned
from tests.support.fake_daemon import SILENCE, Error, FakeDaemon


def _plain(text: str, _look: str) -> str:
    return text


def _shown(status: dict[str, Any], width: int = 80) -> str:
    shape = canned.decoded(status)
    return "".join(f"{line}\n" for line in status_view.lines(shape, width, _plain, canned.NOW_MS))


@pytest.mark.parametrize("state", ["healthy", "one_down", "no_quorum"])
def test_status_fits_a_terminal_of_80_columns(state: str, golden: Golden) -> None:
    golden.check(f"status_{state}", _shown(getattr(canned, state)()))


def test_status_on_a_wide_terminal_is_one_table(golden: Golden) -> None:
    golden.check("status_wide", _shown(canned.healthy(), 140), columns=140)


def test_a_narrow_terminal_has_records(golden: Golden) -> None:
    golden.check("status_narrow", _shown(canned.one_down(), 40), columns=48)


@pytest.mark.parametrize("index", [2_000_000_000, 17_975_090_719_261], ids=["old", "restored"])
def test_large_numbers_and_seven_members_fit_80_columns(index: int) -> None:
    members = [
        canned.member(
            f"node{number}",
            role="pre-candidate",
            term=123_456,
            match_index=index,
            behind=1_234_567,
            first_index=index - 10_000_000,
            last_index=index,
            applied_index=index,
            snapshot_index=index - 10_000_001,
            last_contact_ms=7_300_000,
        )
        for number in range(1, 8)
    ]
    shown = _shown(canned.healthy() | {"members": members})
    assert max(len(line) for line in shown.splitlines()) <= 80
    assert shown.count("\nnode7 ") == 3, "tables, not records"


def test_the_table_shows_a_learner_and_its_own_term() -> None:
    members = [canned.member("node1", voter=False, term=6), *canned.healthy()["members"][1:]]
    line = next(
        line
        for line in _shown(canned.healthy() | {"members": members}).splitlines()
        if line.startswith("node1")
    )
    assert line.split() == ["node1", "follower", "(learner)", "this", "node", "6", "20412", "0"]


def test_muted_findings_are_listed_last() -> None:
    muted = canned.finding("member-warning", "node1", "its clock is off", muted=True)
    problem = canned.finding("member-problem", "node1", "disk full")
    shown = _shown(canned.healthy() | {"findings": [muted, problem]}).splitlines()
    assert shown[-3:] == ["Problems", "node1  disk full", "node1  (muted) its clock is off"]


def test_a_node_that_knows_no_members_says_why_and_no_more() -> None:
    reason = "node4 is refused by node1: it came back with another node id"
    outside = {"writable": False, "reason": reason, "leader": None, "voters": 0, "members": []}
    outside["findings"] = [canned.finding("no-quorum", "cluster", f"cannot write: {reason}")]
    assert _shown(canned.no_quorum() | {"node": "node4"} | outside).splitlines() == [
        f"Can write  NO: {reason}",
        "Seen by    node4 (pre-candidate)",
        "Cluster    5d41402abc4b2a76b9719d911017c592",
    ]


def test_the_status_command_prints_the_status_of_the_daemon(
    daemon: FakeDaemon, raftctl: Raftctl
) -> None:
    result = raftctl("status")
    assert result.code == 0
    assert result.err == ""
    head, _, members = result.text.partition("\n\n")
    assert re.search(
        r"^Leader +node2 in term 7, since 2025-11-23T12:13:20Z \(.* ago\)$", head, re.MULTILINE
    )
    assert members == _shown(canned.healthy()).partition("\n\n")[2]
    assert daemon.asked("GetStatus") == [{"timeout_ms": 1000}]


def test_the_wait_for_other_members_is_limited_by_the_timeout_and_to_one_second(
    daemon: FakeDaemon, raftctl: Raftctl
) -> None:
    raftctl("status", "--timeout", "0.5")
    raftctl("--timeout", "30", "status")
    assert daemon.asked("GetStatus") == [{"timeout_ms": 400}, {"timeout_ms": 1000}]


@pytest.mark.parametrize("words", [("-o", "json", "status"), ("status", "-o", "json")])
def test_json_is_what_the_daemon_says(
    daemon: FakeDaemon, raftctl: Raftctl, words: tuple[str, ...]
) -> None:
    result = raftctl(*words)
    assert result.text.count("\n") == 1
    assert json.loads(result.out) == canned.healthy()


@pytest.mark.parametrize("output", ["table", "json"])
def test_a_status_without_a_quorum_is_printed_and_exits_with_status_4(
    daemon: FakeDaemon, raftctl: Raftctl, output: str
) -> None:
    daemon.answers["GetStatus"] = {"status": canned.no_quorum()}
    result = raftctl("status", "-o", output)
    assert result.code == 4
    assert "no quorum: 1 of 3 voters answers, 2 are needed" in result.text
    assert result.err == ""


def test_the_text_is_the_same_with_and_without_color(
    daemon: FakeDaemon, raftctl: Raftctl, monkeypatch: pytest.MonkeyPatch
) -> None:
    daemon.answers["GetStatus"] = {"status": canned.no_quorum()}
    coloured = raftctl("status", terminal=True).text
    monkeypatch.setenv("NO_COLOR", "1")
    plain = raftctl("status", terminal=True).text
    assert "\x1b[1;31mNO: no quorum" in coloured
    assert "\x1b" not in plain
    assert re.sub(r"\x1b\[[0-9;]*m", "", coloured) == plain


def test_no_colours_in_a_pipe_or_on_a_dumb_terminal(
    daemon: FakeDaemon, raftctl: Raftctl, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert b"\x1b" not in raftctl("status").out
    monkeypatch.setenv("TERM", "dumb")
    assert b"\x1b" not in raftctl("status", terminal=True).out


def test_control_characters_from_members_are_escaped(daemon: FakeDaemon, raftctl: Raftctl) -> None:
    hostile = "\x1b]0;owned\x07\x9b2J\u202e\nnode9"
    member = canned.member("node2", version=hostile, problem=hostile, role=hostile)
    status = canned.healthy() | {"members": [member], "cluster_id": hostile, "leader": hostile}
    status["findings"] = [canned.finding("member-problem", hostile, hostile)]
    daemon.answers["GetStatus"] = {"status": status}
    for words in (("status",), ("members",), ("leader",), ("status", "-o", "json")):
        text = raftctl(*words).text
        assert all(char.isprintable() or char == "\n" for char in text), words
        assert "\nnode9" not in text


def test_fields_that_are_missing_are_unknown(daemon: FakeDaemon, raftctl: Raftctl) -> None:
    """A reply in Varlink may leave out a field that is null."""
    status = canned.no_quorum()
    status["members"] = [
        {name: value for name, value in member.items() if value is not None}
        for member in status["members"]
    ]
    del status["leader"], status["leader_since_ms"]
    daemon.answers["GetStatus"] = {"status": status}
    assert raftctl("status").text == _shown(canned.no_quorum())


@pytest.mark.parametrize("words", [("members",), ("members", "list")])
def test_members_are_listed_by_name(
    daemon: FakeDaemon, raftctl: Raftctl, golden: Golden, words: tuple[str, ...]
) -> None:
    status = canned.one_down()
    status["members"].reverse()
    daemon.answers["GetStatus"] = {"status": status}
    result = raftctl(*words)
    assert result.code == 0
    golden.check("members", result.text)
    names = [member["name"] for member in json.loads(raftctl(*words, "-o", "json").out)["members"]]
    assert names == ["node1", "node2", "node3"]


@pytest.mark.parametrize("words", [("leader",), ("leader", "show")])
def test_leader_prints_name_and_term(
    daemon: FakeDaemon, raftctl: Raftctl, words: tuple[str, ...]
) -> None:
    result = raftctl(*words)
    assert result.code == 0
    assert result.text.startswith("node2 in term 7, since 2025-11-23T12:13:20Z (")
    assert json.loads(raftctl(*words, "-o", "json").out) == {
        "leader": "node2",
        "term": 7,
        "leader_since_ms": canned.LEADER_SINCE_MS,
        "node": "node1",
    }


def test_leader_exits_with_status_4_if_there_is_no_leader(
    daemon: FakeDaemon, raftctl: Raftctl
) -> None:
    daemon.answers["GetStatus"] = {"status": canned.no_quorum()}
    result = raftctl("leader")
    assert (result.code, result.text) == (4, "none known to node1, in term 7\n")


def test_transfer_prints_the_new_leader(daemon: FakeDaemon, raftctl: Raftctl) -> None:
    assert raftctl("leader", "transfer", "node2").text == "node2 is now the leader\n"
    assert raftctl("leader", "transfer").text == "node3 is now the leader\n"
    assert raftctl("leader", "transfer", "-o", "json").text == '{"leader":"node3"}\n'
    assert daemon.asked("TransferLeadership") == [
        {"timeout_ms": 4500, "name": "node2"},
        {"timeout_ms": 4500},
        {"timeout_ms": 4500},
    ]


def test_version_prints_the_versions_of_client_and_daemon(
    daemon: FakeDaemon, raftctl: Raftctl
) -> None:
    assert raftctl("version").text == f"raftctl  {__version__}\nraftd    0.1.0, node node1\n"
    found = json.loads(raftctl("version", "-o", "json").out)
    assert found == {"client": __version__, "daemon": "0.1.0", "node": "node1"}


@pytest.mark.system
def test_version_without_a_daemon(raftctl: Raftctl) -> None:
    result = raftctl("version")
    assert (result.code, result.text) == (3, f"raftctl  {__version__}\n")
    found = raftctl("version", "-o", "json")
    assert json.loads(found.out) == {"client": __version__, "daemon": None, "node": None}
    assert raftctl("--version").text == f"raftctl {__version__}\n"


def test_reload_reports_success_or_a_missing_permission(
    daemon: FakeDaemon, raftctl: Raftctl
) -> None:
    assert raftctl("reload").text == "reloaded log levels and certificates\n"
    assert raftctl("reload", "-o", "json").text == "{}\n"
    daemon.answers["Reload"] = Error("org.varlink.service.PermissionDenied")
    result = raftctl("reload")
    assert result.code == 7
    assert result.err == (
        "raftctl: not permitted: only root and the daemon's own user may do this; use sudo\n"
    )


def test_a_daemon_that_is_stopped_is_not_waited_for(daemon: FakeDaemon, raftctl: Raftctl) -> None:
    daemon.answers["GetStatus"] = SILENCE
    result = raftctl("status", "--timeout", "0.1")
    assert result.code == 4
    assert result.err == f"raftctl: no response from {daemon.path} within 0.1 s\n"


def test_the_remaining_wait_after_a_restore() -> None:
    shown = _shown(canned.healthy() | {"restore_wait_ms": 42_000})
    assert "\nRestore       services and leases wait for another 42 s\n" in shown
    assert "Restore" not in _shown(canned.healthy() | {"restore_wait_ms": 0})


@pytest.mark.parametrize(
    ("words", "method"),
    [
        ("status", "GetStatus"),
        ("doctor", "GetStatus"),
        ("members", "GetStatus"),
        ("version", "GetVersion"),
        ("metrics", "GetMetrics"),
        ("top", "GetMetrics"),
        ("events", "GetEvents"),
        ("clients", "ListClients"),
        ("clients ca", "ListAuthorities"),
    ],
)
def test_a_malformed_reply_is_an_error(
    daemon: FakeDaemon, raftctl: Raftctl, words: str, method: str
) -> None:
    fields = ("status", "version", "metrics", "records", "clients", "authorities")
    daemon.answers[method] = {name: [{"name": 1}] for name in fields}
    result = raftctl(*words.split())
    assert result.code == 1
    assert f"malformed reply to io.raftd.Node.{method}: " in result.err

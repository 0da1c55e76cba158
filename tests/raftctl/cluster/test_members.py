"""`raftctl members add`, `promote`, `demote`, `remove`, `replace`, `set-address`, and `drain`."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from tests.raftctl.cluster.change_reports import report
from tests.raftctl.conftest import Golden, Raftctl
from tests.support import canned
from tests.support.fake_daemon import Error, FakeDaemon

FILE = 'name = "node4"\njoin = "5d41402abc4b2a76b9719d911017c592:17"\n'


@pytest.mark.parametrize(
    ("words", "parameters"),
    [
        ("add node4 tcp://x:1", {"action": "add", "name": "node4", "address": "tcp://x:1"}),
        (
            "add node4 tcp://x:1 --learner",
            {"action": "add", "name": "node4", "address": "tcp://x:1", "learner": True},
        ),
        ("promote node4", {"action": "promote", "name": "node4"}),
        ("demote node4 --force", {"action": "demote", "name": "node4", "force": True}),
        ("remove node4 --dry-run", {"action": "remove", "name": "node4", "dry_run": True}),
        (
            "replace node3 node4 tcp://x:1",
            {"action": "replace", "name": "node3", "new_name": "node4", "address": "tcp://x:1"},
        ),
        (
            "set-address node3 tcp://x:1",
            {"action": "set_address", "name": "node3", "address": "tcp://x:1"},
        ),
    ],
)
def test_each_command_sends_its_change(
    daemon: FakeDaemon, raftctl: Raftctl, words: str, parameters: dict[str, Any]
) -> None:
    daemon.answers["ChangeMembers"] = report(index=17)
    assert raftctl("members", *words.split()).code == 0
    (asked,) = daemon.asked("ChangeMembers")
    assert asked.pop("timeout_ms") == 4500
    assert asked == parameters


def test_a_dry_run_shows_before_and_after(
    daemon: FakeDaemon, raftctl: Raftctl, golden: Golden
) -> None:
    daemon.answers["ChangeMembers"] = report(warnings=["2 voters tolerate no more failures than 1"])
    result = raftctl("members", "remove", "node3", "--dry-run")
    golden.check("members_remove_dry_run", result.text)
    assert (result.code, result.err) == (0, "")


@pytest.mark.parametrize("action", [["add"], ["replace", "node3"]])
def test_the_file_for_the_new_host_stands_alone_on_standard_output(
    daemon: FakeDaemon, raftctl: Raftctl, action: list[str]
) -> None:
    """So that users only need to write `> node4.toml`."""
    daemon.answers["ChangeMembers"] = report(index=17, configuration_file=FILE)
    result = raftctl("members", *action, "node4", "tcp://x:1")
    assert result.text == FILE
    assert "added node4; it " in result.err
    assert "VOTERS" in result.err
    printed = raftctl("members", *action, "node4", "tcp://x:1", "-o", "json")
    assert json.loads(printed.out)["configuration_file"] == FILE
    assert printed.err == ""


@pytest.mark.parametrize("dry_run", [True, False])
@pytest.mark.parametrize(
    ("forcible", "hint"), [(True, "; use --force to override\n"), (False, "\n")]
)
def test_a_refused_change_exits_with_status_6(
    daemon: FakeDaemon, raftctl: Raftctl, forcible: bool, hint: str, dry_run: bool
) -> None:
    daemon.answers["ChangeMembers"] = report(refused="it would be unsafe", forcible=forcible)
    words = ["--dry-run"] if dry_run else []
    result = raftctl("members", "remove", "node3", *words)
    assert result.code == 6
    assert result.err == f"raftctl: refused: it would be unsafe{hint}"
    assert "before" in result.text


def test_a_change_that_is_already_done_exits_with_status_0(
    daemon: FakeDaemon, raftctl: Raftctl
) -> None:
    daemon.answers["ChangeMembers"] = report(refused="node3 is already a voter", already=True)
    result = raftctl("members", "promote", "node3")
    assert (result.code, result.text, result.err) == (
        0,
        "nothing to do: node3 is already a voter\n",
        "",
    )
    assert raftctl("members", "promote", "node3", "-o", "json").code == 0


def test_a_forced_change_is_reported_as_done(daemon: FakeDaemon, raftctl: Raftctl) -> None:
    daemon.answers["ChangeMembers"] = report(refused=None, forcible=True, index=17)
    result = raftctl("members", "remove", "node3", "--force")
    assert result.code == 0
    assert result.text.endswith("node3 is removed\n")


def test_revoke_sends_the_list(daemon: FakeDaemon, raftctl: Raftctl, tmp_path: Path) -> None:
    file = tmp_path / "crl.pem"
    bare = "-----BEGIN X509 CRL-----\nAAAA\n-----END X509 CRL-----\n"
    file.write_bytes(b"# f\xfcr node3\r\n" + bare.replace("\n", "\r\n").encode())
    daemon.answers["RevokeCertificates"] = {"index": 17}
    result = raftctl("members", "revoke", str(file))
    assert (result.code, result.text) == (
        0,
        f"all nodes reject the revoked certificates in {file}\n",
    )
    assert daemon.asked("RevokeCertificates") == [{"revoked": bare, "timeout_ms": 4500}]
    printed = raftctl("members", "revoke", str(file), "-o", "json")
    assert json.loads(printed.out) == {"index": 17}
    reason = {"reason": "the list expires"}
    daemon.answers["RevokeCertificates"] = Error("io.raftd.Node.Refused", reason)
    result = raftctl("members", "revoke", str(file))
    assert (result.code, result.err) == (6, "raftctl: refused: the list expires\n")
    file.write_text(bare[:30])
    result = raftctl("members", "revoke", str(file))
    assert (result.code, "at line 1 (its END line is missing)" in result.err) == (6, True)
    missing = raftctl("members", "revoke", f"{file}.none")
    assert missing.err == f"raftctl: cannot read {file}.none: No such file or directory\n"


@pytest.mark.parametrize("word", ["drain", "undrain"])
def test_drain_and_undrain_name_the_node(daemon: FakeDaemon, raftctl: Raftctl, word: str) -> None:
    daemon.answers[word.capitalize()] = lambda parameters: {"name": parameters.get("name", "node1")}
    assert raftctl(word).text.startswith("node1 ")
    assert raftctl(word, "node2").text.startswith("node2 ")
    printed = json.loads(raftctl(word, "-o", "json").out)
    assert printed.pop("units", None) == ([] if word == "drain" else None)
    assert printed == {"name": "node1", "drained": word == "drain"}


def test_a_refused_drain_exits_with_status_6(daemon: FakeDaemon, raftctl: Raftctl) -> None:
    reason = {"reason": "nobody would lead"}
    daemon.answers["Drain"] = Error("io.raftd.Node.Refused", reason)
    result = raftctl("drain")
    assert (result.code, result.err) == (6, "raftctl: refused: nobody would lead\n")
    assert raftctl("drain", "--force").code == 6
    assert [asked.get("force") for asked in daemon.asked("Drain")] == [None, True]


def test_status_shows_who_joins_leaves_and_is_drained(
    daemon: FakeDaemon, raftctl: Raftctl, golden: Golden
) -> None:
    status = canned.healthy() | {"joint": True}
    status["members"] = [
        canned.member("node1", last_contact_ms=None, membership="leaving"),
        canned.member("node2", role="leader"),
        canned.member("node3", drained=True),
        canned.member("node4", role="learner", voter=False, membership="joining", behind=4000),
        canned.member("node5", role="learner", voter=False, membership="learner"),
    ]
    daemon.answers["GetStatus"] = {"status": status}
    head = raftctl("status").text.splitlines()
    shown = "\n".join(line for line in head if not line.startswith("Leader"))
    golden.check("status_members", f"{shown}\n", columns=90)

"""Each failure is reported with one sentence on standard error and one exit code, no traceback."""

from __future__ import annotations

import os
import re
import socket
from pathlib import Path
from typing import Any

import pytest

from raftctl.parsing import suggestions
from raftd.client.errors import CallError
from raftd.client.refusals import explain
from raftd.ha.base import exit_codes
from raftd.ha.cluster.connection import NodeConnection
from raftd.varlink.protocol import INTERFACES, interface_text
from tests.raftctl.conftest import Raftctl
from tests.support.canned import base64
from tests.support.fake_daemon import SILENCE, Error, FakeDaemon, Raw
from tests.support.paths import REPOSITORY

_REASON = {"reason": "because"}


@pytest.mark.parametrize(
    ("words", "error", "parameters", "code", "sentence"),
    [
        (
            "kv get k\a",
            "io.raftd.KV.NotFound",
            {"key": base64(b"k\a")},
            5,
            'key "k\\x07" does not exist: run `raftctl kv range` to list keys',
        ),
        ("kv get k", "io.raftd.KV.NoQuorum", _REASON, 4, "no quorum: because"),
        ("kv put k v", "io.raftd.KV.NoQuorum", _REASON, 4, "no quorum: because"),
        (
            "kv put k v",
            "io.raftd.KV.OutcomeUnknown",
            _REASON,
            9,
            "outcome unknown: because; the change may still take effect: check before retrying",
        ),
        (
            "leader transfer x",
            "io.raftd.Node.OutcomeUnknown",
            _REASON,
            9,
            "outcome unknown: because; the change may still take effect: check before retrying",
        ),
        (
            "kv put k v",
            "io.raftd.KV.Busy",
            _REASON,
            4,
            "busy: because; nothing was changed: try again later",
        ),
        (
            "kv put k v",
            "io.raftd.KV.TooLarge",
            {"size": 7, "limit": 6},
            1,
            "too large: 7 bytes exceeds the limit of 6 (limits.entry_bytes)",
        ),
        ("kv put k v", "io.raftd.KV.Invalid", _REASON, 2, "because"),
        ("leader transfer x", "io.raftd.Node.Invalid", _REASON, 2, "because"),
        ("kv put k v", "io.raftd.KV.Refused", _REASON, 6, "refused: because"),
        (
            "kv get k",
            "io.raftd.KV.Trimmed",
            {"first": 9},
            5,
            "the history before revision 9 was trimmed (history limits or low disk space)",
        ),
        ("leader transfer x", "io.raftd.Node.NoQuorum", _REASON, 4, "no quorum: because"),
        ("leader transfer x", "io.raftd.Node.Refused", _REASON, 6, "refused: because"),
        (
            "leader transfer x",
            "io.raftd.Node.NoSuchMember",
            {"name": "x"},
            5,
            'member "x" does not exist: run `raftctl members` to list members',
        ),
        (
            "log show 9",
            "io.raftd.Node.NoSuchEntry",
            {"index": 9, "first_index": 1, "last_index": 7},
            5,
            "no entry 9: this node's log has 1 to 7",
        ),
        (
            "log show 9",
            "io.raftd.Node.NoSuchEntry",
            {"index": 9, "first_index": 1, "last_index": 0},
            5,
            "no entry 9: this node's log is empty",
        ),
        (
            "status",
            "io.raftd.Node.ProtocolError",
            _REASON,
            1,
            "the daemon rejected the call: because",
        ),
        (
            "status",
            "io.raftd.Node.TooManyConnections",
            {"limit": 8},
            4,
            (
                "busy: the daemon has reached its limit of 8 connections (limits.connections); "
                "nothing was changed: try again later"
            ),
        ),
        (
            "reload",
            "org.varlink.service.PermissionDenied",
            {},
            7,
            "not permitted: only root and the daemon's own user may do this; use sudo",
        ),
        (
            "kv put k v",
            "org.varlink.service.InvalidParameter",
            {"parameter": "key"},
            2,
            "the daemon rejected the parameter key of io.raftd.KV.Put",
        ),
        (
            "reload",
            "org.varlink.service.MethodNotFound",
            {"method": "x"},
            1,
            "the daemon does not support io.raftd.Node.Reload: upgrade and restart it",
        ),
        (
            "status",
            "com.example.Odd",
            {"a": "\x1b[2J"},
            1,
            "io.raftd.Node.GetStatus failed: the daemon returned com.example.Odd (a \\x1b[2J)",
        ),
        (
            "kv get k",
            "io.raftd.KV.NotFound",
            {},
            5,
            'key "k" does not exist: run `raftctl kv range` to list keys',
        ),
        (
            "log show 9",
            "io.raftd.Node.Refused",
            {},
            6,
            "refused: ?",
        ),
        (
            "state --at 9",
            "io.raftd.Snapshots.NoSuchState",
            {"index": 9, "first_index": 1, "last_index": 7},
            5,
            (
                "the state after entry 9 is not available: this node has the states after"
                " entries 1 to 7"
            ),
        ),
        (
            "kv put --ttl 1d k v",
            "io.raftd.Leases.Lost",
            {"lease": 7, "reason": "because"},
            5,
            "lease 7 is lost: because",
        ),
    ],
)
def test_each_error_of_the_daemon_has_a_sentence_and_an_exit_code(
    daemon: FakeDaemon,
    raftctl: Raftctl,
    words: str,
    error: str,
    parameters: dict[str, Any],
    code: int,
    sentence: str,
) -> None:
    daemon.answers = dict.fromkeys([*daemon.answers, "Fetch", "Grant"], Error(error, parameters))
    result = raftctl(*words.split())
    hint = "; run `raftctl status` to check the members" if error.endswith("NoQuorum") else ""
    assert (result.code, result.out) == (code, b"")
    assert result.err == f"raftctl: {sentence}{hint}\n"
    assert len(sentence + hint) <= 160


def test_every_error_of_the_interfaces_has_a_sentence() -> None:
    # A missing key is a result of Get, and the clients use Txn instead of CompareAndSet.
    not_failures = {"NotFound", "CompareFailed"}
    for interface in INTERFACES[1:]:
        names = set(re.findall(r"^error (\w+)", interface_text(interface), re.MULTILINE))
        for name in names - not_failures:
            assert name not in str(explain(CallError(f"{interface}.{name}"), "Method"))


def test_every_exit_code_is_in_the_manual() -> None:
    page = (REPOSITORY / "docs/reference/command-line.md").read_text()
    section = page.partition("\n### raftctl\n")[2].partition("\n#")[0]
    assert [code for code in exit_codes.ExitCode if f"\n| {code} |" not in section] == []
    assert set(exit_codes.MEANINGS) == set(exit_codes.ExitCode)


@pytest.mark.system
def test_a_missing_socket_exits_with_status_3(raftctl: Raftctl, tmp_path: Path) -> None:
    result = raftctl("--socket", str(tmp_path / "x.sock"), "status")
    assert result.code == 3
    assert result.err == f"raftctl: no raftd at {tmp_path}/x.sock: the socket does not exist\n"


@pytest.mark.system
def test_the_socket_of_a_dead_daemon_exits_with_status_3(raftctl: Raftctl, tmp_path: Path) -> None:
    with socket.socket(socket.AF_UNIX) as left:
        left.bind(str(tmp_path / "x.sock"))
    result = raftctl("--socket", str(tmp_path / "x.sock"), "status")
    assert result.code == 3
    assert "connection refused" in result.err


def test_a_missing_permission_exits_with_status_7(daemon: FakeDaemon, raftctl: Raftctl) -> None:
    assert raftctl("status").code == 0
    user = os.geteuid()
    daemon.path.parent.chmod(0)
    try:
        if user == 0:
            os.seteuid(65534)
        results = [raftctl("--socket", str(daemon.path), "status"), raftctl("status")]
    finally:
        os.seteuid(user)
        daemon.path.parent.chmod(0o700)
    assert [result.code for result in results] == [7, 7]
    assert results[0].err == (
        f"raftctl: not permitted to connect to {daemon.path}: run as root or join the socket's "
        "group, usually raftd (run `adduser USER raftd`, then log in again)\n"
    )
    assert results[1].err.startswith("raftctl: not permitted: cannot access ")


def test_an_empty_socket_option_is_a_usage_error(raftctl: Raftctl) -> None:
    result = raftctl("--socket", "", "status")
    assert (result.code, result.err) == (
        2,
        "raftctl: --socket '': specify a socket path, or omit the option\n",
    )


@pytest.mark.system
def test_a_failed_connection_is_reported_in_the_systems_words(
    raftctl: Raftctl, tmp_path: Path
) -> None:
    """The message has the system's text, without error numbers."""
    loop = tmp_path / "loop"
    loop.symlink_to(loop)
    result = raftctl("--socket", str(loop), "status")
    assert (result.code, result.err) == (
        3,
        f"raftctl: no raftd at {loop}: Too many levels of symbolic links\n",
    )


@pytest.mark.system
def test_a_socket_path_that_is_too_long_is_reported(raftctl: Raftctl) -> None:
    result = raftctl("--socket", "/" + "x" * 200, "status")
    assert result.code == 3
    assert "the socket path is longer than 107 bytes" in result.err


@pytest.mark.parametrize(
    ("words", "unknown"),
    [("kv get k", False), ("status", False), ("kv put k v", True), ("leader transfer", True)],
)
def test_a_timeout_says_whether_the_command_may_still_be_done(
    daemon: FakeDaemon, raftctl: Raftctl, words: str, unknown: bool
) -> None:
    daemon.answers.update(dict.fromkeys(daemon.answers, SILENCE))
    result = raftctl("--timeout", "0.05", *words.split())
    assert result.code == (9 if unknown else 4)
    tail = "; the change may still take effect: check before retrying" if unknown else ""
    assert result.err == f"raftctl: no response from {daemon.path} within 0.05 s{tail}\n"


@pytest.mark.parametrize(("words", "code"), [("kv get k", 3), ("kv put k v", 9)])
def test_a_connection_that_ends_before_the_answer_is_reported(
    daemon: FakeDaemon, raftctl: Raftctl, words: str, code: int
) -> None:
    daemon.answers.update(dict.fromkeys(daemon.answers, Raw(b'{"parameters":{')))
    result = raftctl(*words.split())
    assert result.code == code
    assert "it closed the connection before responding" in result.err
    assert ("may still take effect" in result.err) == (code == 9)


@pytest.mark.parametrize(
    "answer",
    [
        Raw(b"HTTP/1.1 400 Bad Request\r\n\0"),
        Raw(b"[]\0"),
        Raw(b"\xff\xfe\0"),
        Raw(b'{"parameters": 5}\0'),
        Raw(b'{"error": 5}\0'),
    ],
)
def test_an_answer_that_is_not_varlink_is_reported_in_one_line(
    daemon: FakeDaemon, raftctl: Raftctl, answer: Raw
) -> None:
    daemon.answers["GetStatus"] = answer
    result = raftctl("status")
    assert result.code == 1
    assert result.err.startswith("raftctl: invalid response from the daemon: ")
    assert result.err.count("\n") == 1


@pytest.mark.parametrize(
    ("method", "answer", "words"),
    [
        ("GetStatus", {}, "status"),
        ("GetStatus", {"status": {"members": 3}}, "members"),
        ("Get", {"item": {"key": "aw==", "value": "!", "revision": 1}}, "kv get k"),
        ("ReadLog", {"entries": [{}]}, "log tail"),
        ("Range", {"items": [{"key": 5}], "more": False}, "kv range"),
    ],
)
def test_an_answer_with_other_fields_is_reported(
    daemon: FakeDaemon,
    raftctl: Raftctl,
    monkeypatch: pytest.MonkeyPatch,
    method: str,
    answer: object,
    words: str,
) -> None:
    daemon.answers[method] = answer
    result = raftctl(*words.split())
    assert result.code == 1
    assert result.err.startswith("raftctl: ")
    assert result.err.count("\n") == 1


def test_raftctl_debug_shows_the_traceback(
    daemon: FakeDaemon, raftctl: Raftctl, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(NodeConnection, "do", lambda *_: {}["status"])
    result = raftctl("status")
    assert result.err == (
        "raftctl: unexpected error: KeyError: 'status'; set RAFTCTL_DEBUG=1 for a traceback\n"
    )
    monkeypatch.setenv("RAFTCTL_DEBUG", "1")
    with pytest.raises(KeyError):
        raftctl("status")


@pytest.mark.parametrize("seconds", ["0", "-1", "nan", "inf", "1e9", "soon"])
def test_an_invalid_timeout_is_a_usage_error(raftctl: Raftctl, seconds: str) -> None:
    result = raftctl("--timeout", seconds, "status")
    assert result.code == 2
    assert f"{seconds!r} is not a duration" in result.err


@pytest.mark.parametrize("words", [(), ("kv",), ("log",), ("-o", "json")])
def test_a_missing_command_is_a_usage_error(raftctl: Raftctl, words: tuple[str, ...]) -> None:
    result = raftctl(*words)
    assert (result.code, result.out) == (2, b"")
    assert "Usage: raftctl" in result.err or "Missing command" in result.err


@pytest.mark.parametrize(
    ("words", "meant"),
    [
        ("stauts", "raftctl status"),
        ("stat", "raftctl status"),
        ("get a", "raftctl kv get"),
        ("put a b", "raftctl kv put"),
        ("kv list", "raftctl kv range"),
        ("kv ls", "raftctl kv range"),
        ("members ls", "raftctl members list"),
        ("members rm node3", "raftctl members remove"),
        ("help", "raftctl --help"),
        ("help kv get", "raftctl kv get --help"),
        ("kv help", "raftctl kv --help"),
        ("kv help put -o json", "raftctl kv put --help"),
        ("endpoint health --cluster", "raftctl status --check"),
        ("endpoint status", "raftctl status"),
        ("get app/ --prefix", "raftctl kv range"),
        ("kv lock a", ""),
        ("seize a", ""),
    ],
)
def test_an_unknown_command_gets_a_suggestion(raftctl: Raftctl, words: str, meant: str) -> None:
    result = raftctl(*words.split())
    name = words.split()[words.startswith(("kv", "members"))]
    hint = f"; did you mean `{meant}`?" if meant else "."
    assert result.code == 2
    assert result.err.splitlines()[0] == f"raftctl: Unknown command '{name}'{hint}"


def test_each_suggested_command_exists(raftctl: Raftctl) -> None:
    for meant in set(suggestions._EQUIVALENTS.values()):
        assert raftctl(*meant.split(), "--help").code == 0, meant


@pytest.mark.parametrize(
    ("option", "meant"),
    [("--ttl", ""), ("--key", ""), ("--tiemout", "; did you mean `--timeout`?")],
)
def test_an_unknown_option_gets_a_suggestion(raftctl: Raftctl, option: str, meant: str) -> None:
    result = raftctl("status", option)
    assert result.code == 2
    line = result.err.splitlines()[0]
    assert line == f"raftctl: Unknown option '{option}'{meant or '.'}"


@pytest.mark.parametrize(
    ("words", "meant"),
    [
        ("--json status", "-o json"),
        ("kv range --json", "-o json"),
        ("lock --json a true", "-o json"),
        ("status --write-out=json", "--output"),
        ("kv get app/ --prefix", "raftctl kv range PREFIX"),
    ],
)
def test_an_option_of_another_program_leads_to_ours(
    raftctl: Raftctl, words: str, meant: str
) -> None:
    result = raftctl(*words.split())
    assert result.code == 2
    assert result.err.splitlines()[0].endswith(f"; did you mean `{meant}`?")

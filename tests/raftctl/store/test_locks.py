"""`raftctl locks`, `kv put --held`, and why `raftctl lock` does not start its command."""

from __future__ import annotations

import json
from typing import Any

import pytest

from raftd.ha.base.exit_codes import ExitCode
from tests.raftctl.conftest import Golden, Raftctl
from tests.raftd.client.answers import base64
from tests.support.fake_daemon import Error, FakeDaemon

NOON_MS = 1_763_899_200_000


def claim(before: int, **other: Any) -> dict[str, Any]:
    return {
        "lock": base64("backup"),
        "lease": 41 + before,
        "token": 42 + before,
        "before": before,
        "since_ms": NOON_MS + before * 1000,
        "node": f"node{before + 1}",
        "uid": 0,
        "process": base64(f"{4711 + before} backup"),
        "closed": None,
        **other,
    }


@pytest.fixture(autouse=True)
def answers(daemon: FakeDaemon) -> None:
    other = claim(0, lock=base64("\x1b[2J"), closed="it hangs", process="")
    claims = [claim(0), other, claim(1)]

    def locks(parameters: dict[str, Any]) -> dict[str, Any]:
        wanted = parameters.get("lock")
        return {"claims": [each for each in claims if wanted in {None, each["lock"]}]}

    daemon.answers.update(Locks=locks, Close={"existed": True})


def test_a_table_shows_who_has_a_lock_and_who_waits(raftctl: Raftctl, golden: Golden) -> None:
    golden.check("locks", raftctl("locks", columns=100).text, columns=100)


def test_json_has_no_token_for_those_who_wait(raftctl: Raftctl) -> None:
    _, holder, waits = map(json.loads, raftctl("locks", "-o", "json").text.splitlines())
    assert (holder["lock"], holder["token"], holder["process"]) == ("backup", 42, "4711 backup")
    assert (waits["before"], "token" in waits) == (1, False)


def test_a_remote_client_is_named(raftctl: Raftctl, daemon: FakeDaemon) -> None:
    daemon.answers["Locks"] = {"claims": [claim(0, uid=2**32 - 1, client="patroni\x1b")]}
    text = raftctl("locks").text
    assert "client:patroni" in text
    assert "\x1b" not in text
    assert json.loads(raftctl("locks", "-o", "json").text)["client"] == "patroni\x1b"


def test_there_may_be_no_locks(raftctl: Raftctl, daemon: FakeDaemon) -> None:
    daemon.answers["Locks"] = {"claims": []}
    assert raftctl("locks").text == "no locks are held\n"
    assert raftctl("locks", "-o", "json").text == ""


def test_the_locks_of_units_are_only_in_the_json(raftctl: Raftctl, daemon: FakeDaemon) -> None:
    daemon.answers["Locks"] = {"claims": [claim(0, lock=base64("raftd/units/app.service"))]}
    assert raftctl("locks").text == "no locks are held\n"
    assert json.loads(raftctl("locks", "-o", "json").text)["lock"] == "raftd/units/app.service"


def test_check_succeeds_only_with_the_holders_token(raftctl: Raftctl) -> None:
    assert raftctl("locks", "check", "backup", "42").text == "held by root@node1\n"
    old = raftctl("locks", "check", "backup", "12")
    assert old.code == ExitCode.COMPARE_FAILED
    assert old.err == 'raftctl: root@node1 holds the lock "backup" with token 42\n'


def test_break_closes_the_holders_lease_with_the_reason(
    raftctl: Raftctl, daemon: FakeDaemon
) -> None:
    done = raftctl("locks", "break", "backup", "--reason", "it hangs")
    assert done.text == "root@node1 must release the lock before its lease expires\n"
    (asked,) = daemon.asked("Close")
    assert (asked["lease"], asked["reason"]) == (41, "it hangs")


@pytest.mark.parametrize("words", [("check", "x", "1"), ("break", "x", "--reason", "y")])
def test_a_lock_that_is_not_held_exits_with_status_5(
    raftctl: Raftctl, words: tuple[str, ...]
) -> None:
    result = raftctl("locks", *words)
    assert result.code == ExitCode.NOT_FOUND
    assert (
        result.err == 'raftctl: the lock "x" is not held: run `raftctl locks` to list all locks\n'
    )


@pytest.mark.parametrize(
    ("succeeded", "is_new", "said"),
    [
        (True, True, "revision 9 (new)\n"),
        (True, False, "revision 9 (replaced)\n"),
        (
            False,
            False,
            'raftctl: nothing was changed: the lock "l" is no longer held with token 42\n',
        ),
    ],
)
def test_a_key_is_put_only_if_the_lock_is_held(
    raftctl: Raftctl, daemon: FakeDaemon, succeeded: bool, is_new: bool, said: str
) -> None:
    inner = {"succeeded": is_new, "revision": 9, "failed": [], "results": []}
    results = [{"items": [], "more": False, "deleted": 0, "txn": inner}]
    daemon.answers["Txn"] = {
        "succeeded": succeeded,
        "revision": 9,
        "failed": [],
        "results": results,
    }
    done = raftctl("kv", "put", "--held", "l", "42", "k", "v")
    assert done.text + done.err == said
    assert done.code == (0 if succeeded else ExitCode.COMPARE_FAILED)
    (asked,) = daemon.asked("Txn")
    assert asked["compare"] == [{"key": base64("l"), "is": "=", "held": 42}]
    assert asked["then"][1] == {"put": base64("k"), "value": base64("v")}


@pytest.mark.parametrize(
    ("answer", "code", "said"),
    [
        (Error("io.raftd.Leases.NoQuorum", {"reason": "no leader"}), 4, "no quorum: no leader"),
        (Error("io.raftd.Leases.OutcomeUnknown", {"reason": "silence"}), 4, "request timed out"),
        (Error("io.raftd.Leases.Refused", {"reason": "too early"}), 6, "refused: too early"),
    ],
)
def test_a_command_is_not_started_without_a_lock(
    raftctl: Raftctl, daemon: FakeDaemon, answer: Error, code: int, said: str
) -> None:
    daemon.answers["Session"] = answer
    result = raftctl("lock", "backup", "--", "/bin/false")
    assert result.code == code
    assert said in result.err


def test_a_break_with_an_unknown_outcome_exits_with_status_9(
    raftctl: Raftctl, daemon: FakeDaemon
) -> None:
    daemon.answers["Close"] = Error("io.raftd.Leases.OutcomeUnknown", {"reason": "silence"})
    result = raftctl("locks", "break", "backup", "--reason", "it hangs")
    assert (result.code, "may still take effect" in result.err) == (9, True)


def test_lock_requires_a_node_a_name_and_a_command(raftctl: Raftctl) -> None:
    assert raftctl("--socket", "/none", "lock", "x", "--", "true").code == ExitCode.NO_DAEMON
    assert raftctl("lock", "backup").code == ExitCode.USAGE
    assert raftctl("lock", "backup", "--wait", "soon", "--", "true").code == ExitCode.USAGE
    assert raftctl("lock", "", "--", "true").code == ExitCode.USAGE

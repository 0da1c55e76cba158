"""What each call sends and returns, and which exception a program gets, for all clients."""

from __future__ import annotations

import os
import threading
from pathlib import Path
from typing import Any

import pytest

from raftd import client as library
from raftd import errors
from raftd.client import Client, Compare, Delete, Get, Item, Put, Txn
from raftd.client.refusals import Unsupported
from tests.raftd.client.answers import base64, event, item, keys
from tests.raftd.client.conftest import MakeClient
from tests.support.fake_daemon import SILENCE, Error, FakeDaemon, Raw

WRITTEN = {"revision": 7, "existed": False}


def asked(daemon: FakeDaemon, method: str) -> list[dict[str, Any]]:
    """What was asked, without the time limit."""
    calls = daemon.asked(method)
    assert all(0 < call.pop("timeout_ms") <= 4500 for call in calls)
    return calls


def test_put_get_delete(client: Client, daemon: FakeDaemon) -> None:
    daemon.answers["Put"] = WRITTEN
    daemon.answers["Get"] = {"item": item("app/mode", "blue", 7)}
    daemon.answers["Delete"] = {"revision": 8, "deleted": 1}
    assert client.put("app/mode", "blue") == library.Written(7, existed=False)
    found = client.get("app/mode", revision=7, stale=True)
    assert found == Item("app/mode", b"blue", created=7, modified=7, version=1)
    assert found.text == "blue"
    assert client.delete("app/mode") == library.Deleted(8, 1)
    assert asked(daemon, "Put") == [{"key": base64("app/mode"), "value": base64("blue")}]
    assert asked(daemon, "Get") == [{"key": base64("app/mode"), "revision": 7, "stale": True}]
    assert asked(daemon, "Delete") == [{"key": base64("app/mode")}]


def test_a_key_that_does_not_exist_is_none(client: Client, daemon: FakeDaemon) -> None:
    daemon.answers["Get"] = Error("io.raftd.KV.NotFound", {"key": base64("x")})
    assert client.get("x") is None


def test_any_key_can_be_read_and_used_again(client: Client, daemon: FakeDaemon) -> None:
    daemon.answers["Range"] = keys(9, item(b"k\xff\xc3\xa4", b"\x00"))
    daemon.answers["Put"] = WRITTEN
    (found,) = client.range()
    assert (found.key, found.value) == ("k\udcffä", b"\x00")
    client.put(found.key, found.value)
    client.put(b"k\xff\xc3\xa4", b"\x00")
    first, second = asked(daemon, "Put")
    assert first == second == {"key": base64(b"k\xff\xc3\xa4"), "value": base64(b"\x00")}


def test_a_long_range_is_read_in_pages_of_one_revision(client: Client, daemon: FakeDaemon) -> None:
    pages = iter([keys(9, item("a"), item("b"), more=True), keys(9, item("c"))])
    daemon.answers["Range"] = lambda _: next(pages)
    assert [found.key for found in client.range("", limit=5)] == ["a", "b", "c"]
    assert asked(daemon, "Range") == [
        {"prefix": "", "limit": 5},
        {"prefix": "", "limit": 3, "after": base64("b"), "revision": 9},
    ]


def test_a_range_whose_pages_do_not_advance_is_a_protocol_violation(
    client: Client, daemon: FakeDaemon
) -> None:
    daemon.answers["Range"] = keys(9, item("a"), more=True)
    with pytest.raises(library.ProtocolViolation, match="did not return them"):
        list(client.range())


def test_history_begins_with_the_newest(client: Client, daemon: FakeDaemon) -> None:
    daemon.answers["History"] = {
        "events": [event(9, "k", None), event(7, "k", "v")],
        "more": False,
        "trimmed": 0,
    }
    deleted, written = client.history("k", limit=2)
    assert (deleted.revision, deleted.value, written.text) == (9, None, "v")
    assert (written.uid, written.node) == (1000, "node1")
    assert asked(daemon, "History") == [{"key": base64("k"), "limit": 2}]


def test_a_transaction_sends_its_parts_and_returns_its_outcome(
    client: Client, daemon: FakeDaemon
) -> None:
    daemon.answers["Locks"] = {"claims": []}
    daemon.answers["Txn"] = {
        "succeeded": False,
        "revision": 12,
        "failed": [1],
        "results": [{"items": [item("a", "1")], "more": False, "deleted": 0}],
    }
    outcome = client.txn(
        [Compare("a", value="1"), Compare("b", absent=True), Compare("c", ">", version=3)],
        then=[Put("a", "2"), Delete("x/", prefix=True)],
        otherwise=[Get("a")],
    )
    assert not outcome
    assert (outcome.revision, outcome.failed) == (12, (1,))
    assert outcome.results[0].item == Item("a", b"1", 1, 1, 1)
    a = base64("a")
    assert asked(daemon, "Txn") == [
        {
            "compare": [
                {"key": a, "is": "=", "value": base64("1")},
                {"key": base64("b"), "is": "=", "absent": True},
                {"key": base64("c"), "is": ">", "version": 3},
            ],
            "then": [{"put": a, "value": base64("2")}, {"delete": base64("x/"), "prefix": True}],
            "otherwise": [{"get": a}],
        }
    ]


def test_a_nested_transaction_has_its_own_outcome(client: Client, daemon: FakeDaemon) -> None:
    inner = {"succeeded": True, "revision": 3, "failed": [], "results": []}
    result = {"items": [], "more": False, "deleted": 0, "txn": inner}
    daemon.answers["Txn"] = inner | {"results": [result]}
    outcome = client.txn([], [Txn([Compare("a", absent=True)], [Put("a", "")])])
    assert outcome.results[0].txn == library.Outcome(succeeded=True, revision=3)
    (then,) = asked(daemon, "Txn")[0]["then"]
    assert then["txn"]["then"] == [{"put": base64("a"), "value": ""}]


def test_a_comparison_compares_one_thing() -> None:
    for wrong in ({}, {"version": 1, "created": 1}, {"value": "", "absent": True}):
        with pytest.raises(ValueError, match="exactly one of"):
            Compare("k", **wrong)


@pytest.mark.parametrize(
    ("name", "parameters", "kind", "sentence"),
    [
        (
            "io.raftd.KV.NoQuorum",
            {"reason": "no leader"},
            errors.NoQuorum,
            "no quorum: no leader; run `raftctl status` to check the members",
        ),
        (
            "io.raftd.KV.OutcomeUnknown",
            {"reason": "contact was lost"},
            errors.OutcomeUnknown,
            (
                "outcome unknown: contact was lost; the change may still take effect:"
                " check before retrying"
            ),
        ),
        (
            "io.raftd.KV.Busy",
            {"reason": "a queue is full"},
            errors.Busy,
            "busy: a queue is full; nothing was changed: try again later",
        ),
        ("io.raftd.KV.Invalid", {"reason": "no key"}, errors.Invalid, "no key"),
        ("io.raftd.KV.Refused", {}, errors.Refused, "refused: ?"),
        (
            "io.raftd.KV.TooLarge",
            {"size": 7, "limit": 6},
            errors.TooLarge,
            "too large: 7 bytes exceeds the limit of 6 (limits.entry_bytes)",
        ),
        (
            "io.raftd.KV.Trimmed",
            {"first": 5},
            errors.Trimmed,
            "the history before revision 5 was trimmed",
        ),
        (
            "org.varlink.service.MethodNotFound",
            {},
            Unsupported,
            "the daemon does not support io.raftd.KV.Put: upgrade and restart it",
        ),
        (
            "org.example.Other",
            {"a": 1},
            errors.CallFailed,
            "io.raftd.KV.Put failed: the daemon returned org.example.Other (a 1)",
        ),
    ],
)
def test_errors_are_exceptions_that_say_what_to_do(
    client: Client,
    daemon: FakeDaemon,
    name: str,
    parameters: dict[str, Any],
    kind: type[Exception],
    sentence: str,
) -> None:
    daemon.answers["Put"] = Error(name, parameters)
    with pytest.raises(errors.CallFailed) as caught:
        client.put("k", "v")
    assert type(caught.value) is kind
    assert str(caught.value) == sentence


@pytest.mark.parametrize(
    "reply",
    [
        {},
        {"item": []},
        {"item": {**item("k"), "value": "?"}},
        {"item": {**item("k"), "created": 1.5}},
    ],
)
def test_a_malformed_reply_is_a_protocol_violation(
    client: Client, daemon: FakeDaemon, reply: Any
) -> None:
    daemon.answers["Get"] = reply
    with pytest.raises(library.ProtocolViolation, match="malformed reply"):
        client.get("k")


@pytest.mark.system
def test_a_missing_socket_raises_no_daemon(make_client: MakeClient, tmp_path: Path) -> None:
    with pytest.raises(library.NoDaemon, match="the socket does not exist"):
        make_client(tmp_path / "nothing").get("k")


def test_a_timeout_fails_a_read_and_leaves_the_outcome_of_a_write_unknown(
    client: Client, daemon: FakeDaemon
) -> None:
    daemon.answers.update(Get=SILENCE, Put=SILENCE)
    with pytest.raises(library.TimedOut, match=r"within 0\.05 s"):
        client.get("k", timeout=0.05)
    with pytest.raises(library.OutcomeUnknown, match="check before retrying"):
        client.put("k", "v", timeout=0.5)


def test_a_read_is_repeated_and_a_write_is_not(client: Client, daemon: FakeDaemon) -> None:
    """The daemon ends after it has received the call."""
    answers = iter([Raw(b""), Raw(b'{"param'), {"item": item("k", "v")}])
    daemon.answers["Get"] = lambda _: next(answers)
    found = client.get("k")
    assert found is not None
    assert found.text == "v"
    daemon.answers["Put"] = Raw(b"")
    with pytest.raises(library.OutcomeUnknown):
        client.put("k", "v")
    assert len(daemon.asked("Put")) == 1


def test_a_transaction_that_only_reads_is_repeated(client: Client, daemon: FakeDaemon) -> None:
    done = {"succeeded": True, "revision": 1, "failed": [], "results": []}
    answers = iter([Raw(b""), done, Raw(b"")])
    daemon.answers["Txn"] = lambda _: next(answers)
    assert client.txn([], [Get("k")])
    with pytest.raises(library.OutcomeUnknown):
        client.txn([], [Get("k"), Put("k", "v")])


@pytest.mark.system
def test_a_restart_of_the_daemon_is_not_noticed(make_client: MakeClient, tmp_path: Path) -> None:
    """Not even by a write: it waits until the new daemon is there."""
    path = tmp_path / "raftd.sock"
    with make_client(path) as client:
        with FakeDaemon(path, {"Put": WRITTEN}):
            client.put("k", "1")
        path.unlink()
        started: list[FakeDaemon] = []

        def start() -> None:
            started.append(FakeDaemon(path, {"Put": WRITTEN}).__enter__())

        timer = threading.Timer(0.2, start)
        timer.start()
        assert client.put("k", "2").revision == 7
        timer.join()
        with started[0] as second:
            assert len(second.asked("Put")) == 1


@pytest.mark.system
def test_a_daemon_that_stays_down_raises_no_daemon(make_client: MakeClient, tmp_path: Path) -> None:
    path = tmp_path / "raftd.sock"
    with make_client(path) as client:
        with FakeDaemon(path, {"Put": WRITTEN}):
            client.put("k", "1")
        with pytest.raises(library.NoDaemon, match="connection refused"):
            client.put("k", "2", timeout=0.3)


def test_one_connection_is_enough_for_one_call_after_the_other(
    client: Client, daemon: FakeDaemon
) -> None:
    daemon.answers["Put"] = WRITTEN
    for _ in range(5):
        client.put("k", "v")
    assert len(daemon._connections) == 1


@pytest.mark.filterwarnings("ignore:.*multi-threaded:DeprecationWarning")
def test_a_child_does_not_use_the_connections_of_its_parent(daemon: FakeDaemon) -> None:
    daemon.answers["Put"] = WRITTEN
    with Client(daemon.path) as client:
        client.put("k", "1")
        child = os.fork()
        if child == 0:
            try:
                client.put("k", "2")
            finally:
                os._exit(0)
        os.waitpid(child, 0)
        client.put("k", "3")
    assert len(daemon.asked("Put")) == 3
    assert len(daemon._connections) == 2


def test_threads_share_a_client(daemon: FakeDaemon) -> None:
    together = threading.Barrier(8, timeout=10)

    def answer(_: object) -> object:
        together.wait()
        return WRITTEN

    daemon.answers["Put"] = answer
    with Client(daemon.path) as client:
        threads = [threading.Thread(target=client.put, args=("k", "v")) for _ in range(8)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join(10)
    assert len(daemon.asked("Put")) == 8

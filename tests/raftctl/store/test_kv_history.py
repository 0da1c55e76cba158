"""`raftctl kv history` and `raftctl kv revert`."""

from __future__ import annotations

import json
import random
import re
from itertools import pairwise
from typing import Any

import pytest

from tests.raftctl.conftest import Golden, Raftctl
from tests.support import canned
from tests.support.canned import base64
from tests.support.fake_daemon import Error, FakeDaemon

K = base64(b"app/mode")
TRIMMED = Error("io.raftd.KV.Trimmed", {"first": 5})


def event(revision: int, value: bytes | None, version: int, **fields: Any) -> dict[str, Any]:
    return {
        "revision": revision,
        "key": K,
        "value": None if value is None else base64(value),
        "created": 3,
        "version": version,
        "lease": None,
        "uid": 424242,
        "node": "node1",
        "time_ms": canned.LEADER_SINCE_MS + revision * 61_234,
    } | fields


VALUES = {12: b"mode = blue\nsize = 3\n", 7: b"mode = green\nsize = 3\n", 3: b"mode = green\n"}
EVENTS = [
    event(15, None, 0),
    event(12, VALUES[12], 3),
    event(7, VALUES[7], 2),
    event(3, VALUES[3], 1),
]


def then(asked: dict[str, Any]) -> Any:
    """The newest version that was there at the revision."""
    found = [value for revision, value in VALUES.items() if revision <= asked["revision"]]
    return {"items": [canned.item(b"app/mode", found[0])], "more": False, "revision": 1}


@pytest.fixture(autouse=True)
def _events(daemon: FakeDaemon) -> None:
    daemon.answers["History"] = {"events": EVENTS, "more": False, "trimmed": 0}
    daemon.answers["Range"] = then


def test_the_history_of_a_key_or_prefix_is_a_table(
    daemon: FakeDaemon, raftctl: Raftctl, golden: Golden
) -> None:
    golden.check("kv_history", raftctl("kv", "history", "app/mode").text, columns=110)
    asked = {"key": K, "limit": 20, "timeout_ms": 4500}
    assert daemon.asked("History") == [asked]
    for words, key in ((("app/",), b"app/"), (("app", "--prefix"), b"app")):
        assert raftctl("kv", "history", *words, "-n", "5").code == 0
        expected = asked | {"key": base64(key), "prefix": True, "limit": 5}
        assert daemon.asked("History")[-1] == expected


def test_patch_shows_the_differences_between_versions(
    daemon: FakeDaemon, raftctl: Raftctl, golden: Golden
) -> None:
    golden.check("kv_history_patch", raftctl("kv", "history", "-p", "app/mode").text, columns=110)
    assert daemon.asked("Range") == []


def test_patch_asks_only_for_the_values_that_the_page_lacks(
    daemon: FakeDaemon, raftctl: Raftctl
) -> None:
    other = event(13, b"other", 1, key=base64(b"app/other"))
    twice = [event(12, b"second", 4), event(12, b"first", 3)]
    daemon.answers["History"]["events"] = [event(15, None, 0), other, *twice, EVENTS[2]]
    lines = raftctl("kv", "history", "app/", "-p", "-o", "json").text.splitlines()
    before = [json.loads(line).get("before") for line in lines]
    assert before == ["second", None, VALUES[7].decode(), VALUES[7].decode(), VALUES[3].decode()]
    assert [asked["revision"] for asked in daemon.asked("Range")] == [6, 11]


def test_patch_reports_binary_and_trimmed_values(daemon: FakeDaemon, raftctl: Raftctl) -> None:
    daemon.answers["History"] = {"events": [event(9, b"\xff", 2)], "more": False, "trimmed": 9}
    assert "  (not text: 22 B before, 1 B now)\n" in raftctl("kv", "history", "-p", "k").text
    daemon.answers["Range"] = TRIMMED
    assert "(the previous value is no longer available)" in raftctl("kv", "history", "-p", "k").text
    daemon.answers["Range"] = Error("io.raftd.KV.NoQuorum", {"reason": "because"})
    assert raftctl("kv", "history", "-p", "k").code == 4


def test_patch_shows_every_change_of_a_text(daemon: FakeDaemon, raftctl: Raftctl) -> None:
    rng = random.Random(1)
    pieces = ["a", "\n", "\n", "\r", "\r\n", "\x0b", "\x0c", "\x85", "\u2028"]
    values = ["".join(rng.choices(pieces, k=rng.randrange(3))).encode() for _ in range(300)]
    events = [event(number, value, number) for number, value in enumerate(values, start=1)]
    daemon.answers["History"]["events"] = events[::-1]
    text = raftctl("kv", "history", "-p", "-n", "300", "app/mode").text
    diffs = re.split(r"(?m)^.* app/mode\n", text)[:0:-1]
    assert [bool(diff) for diff in diffs] == [old != new for old, new in pairwise([b"", *values])]
    assert text.replace("\n", "").isprintable()


def test_a_remote_client_is_named(daemon: FakeDaemon, raftctl: Raftctl) -> None:
    daemon.answers["History"]["events"] = [event(9, b"", 1, uid=2**32 - 1, client="patroni")]
    assert "client:patroni@node1" in raftctl("kv", "history", "k").text
    assert json.loads(raftctl("kv", "history", "k", "-o", "json").text)["client"] == "patroni"


def test_json_has_an_object_for_each_change(raftctl: Raftctl) -> None:
    lines = raftctl("kv", "history", "app/mode", "-p", "-o", "json").text.splitlines()
    first, second, *_, last = map(json.loads, lines)
    assert (first["change"], "value" in first, first["before"]) == (
        "deleted",
        False,
        VALUES[12].decode(),
    )
    assert second == {
        "key": "app/mode",
        "value": VALUES[12].decode(),
        "change": "changed",
        "revision": 12,
        "created": 3,
        "version": 3,
        "uid": 424242,
        "node": "node1",
        "time_ms": EVENTS[1]["time_ms"],
        "before": VALUES[7].decode(),
    }
    assert (last["change"], "before" in last) == ("new", False)


def test_a_deletion_by_a_lease_identifies_the_lease(daemon: FakeDaemon, raftctl: Raftctl) -> None:
    events = [event(9, None, 0, lease=7), event(7, b"v", 1, lease=6)]
    daemon.answers["History"] = {"events": events, "more": False, "trimmed": 0}
    _, ended, new = raftctl("kv", "history", "k").text.splitlines()
    assert "  lease 7 ended  app/mode" in ended
    assert "  new            app/mode  v" in new
    found = json.loads(raftctl("kv", "history", "k", "-o", "json").text.splitlines()[0])
    assert (found["change"], found["lease"]) == ("deleted", 7)


@pytest.mark.parametrize(
    ("trimmed", "count", "code"),
    [((500, 500), 9999, 0), ((0, 500), 9999, 5), ((0, 500), 1500, 0), ((0, 1800), 1500, 5)],
)
def test_a_trim_that_cuts_the_listing_short_is_an_error(
    daemon: FakeDaemon, raftctl: Raftctl, trimmed: tuple[int, int], count: int, code: int
) -> None:
    def answer(asked: dict[str, Any]) -> Any:
        boundary = trimmed["before" in asked]
        left = range(asked.get("before", 3001) - 1, boundary, -1)
        events = [event(number, b"", 2) for number in left[: asked["limit"]]]
        return {"events": events, "more": len(left) > len(events), "trimmed": boundary}

    daemon.answers["History"] = answer
    assert raftctl("kv", "history", "app/", "-n", str(count), "-o", "json").code == code


def test_a_long_history_is_read_in_pages(daemon: FakeDaemon, raftctl: Raftctl) -> None:
    """All changes of one revision come together, so an answer may have more than was asked for."""

    def answer(asked: dict[str, Any]) -> Any:
        last = asked.get("before", 3001)
        first = max(0, last - asked["limit"] - 1)
        events = [event(number, b"", 2) for number in range(last - 1, first, -1)]
        return {"events": events, "more": first > 0, "trimmed": 0}

    daemon.answers["History"] = answer
    lines = raftctl("kv", "history", "app/", "-n", "2500", "-o", "json").text.splitlines()
    assert [json.loads(line)["revision"] for line in lines] == list(range(3000, 500, -1))
    assert [asked["limit"] for asked in daemon.asked("History")] == [1000, 1000, 500]


def test_a_key_without_history_exits_with_status_5(daemon: FakeDaemon, raftctl: Raftctl) -> None:
    daemon.answers["History"] = {"events": [], "more": False, "trimmed": 0}
    result = raftctl("kv", "history", "k")
    assert (result.code, result.err) == (5, 'raftctl: no change of the key "k" is recorded\n')
    assert raftctl("kv", "history", "k/").code == 0


def test_revert_writes_the_earlier_value_unless_the_key_has_changed(
    daemon: FakeDaemon, raftctl: Raftctl
) -> None:
    now = {"items": [canned.item(b"app/mode", b"now", 15)], "more": False, "revision": 15}
    daemon.answers["Range"] = lambda asked: then(asked) if "revision" in asked else now
    result = raftctl("kv", "revert", "app/mode", "--to", "8")
    assert (result.code, result.text) == (0, "revision 44 (reverted)\n")
    assert daemon.asked("Txn") == [
        {
            "compare": [{"key": K, "is": "=", "modified": 15}],
            "then": [{"put": K, "value": base64(VALUES[7])}],
            "otherwise": [],
            "timeout_ms": 4500,
        }
    ]
    assert json.loads(raftctl("kv", "revert", "app/mode", "--to", "8", "-o", "json").out) == {
        "revision": 44,
        "changed": True,
    }
    daemon.answers["Txn"] = {"succeeded": False, "revision": 9, "failed": [0], "results": []}
    result = raftctl("kv", "revert", "app/mode", "--to", "8")
    assert result.code == 8
    assert "the key was modified concurrently" in result.err


def test_revert_to_the_present_changes_nothing(daemon: FakeDaemon, raftctl: Raftctl) -> None:
    daemon.answers["Range"] = {"items": [canned.item(b"k", b"v")], "more": False, "revision": 50}
    result = raftctl("kv", "revert", "k", "--to", "50")
    assert (result.code, result.text) == (0, "revision 42 (has this value already)\n")
    assert daemon.asked("Txn") == []


@pytest.mark.parametrize(
    ("answer", "sentence"),
    [
        (
            {"items": [canned.item(b"k2", b"v")], "more": True, "revision": 8},
            "the key did not exist after revision 8",
        ),
        (
            TRIMMED,
            "the history before revision 5 was trimmed (history limits or low disk space)",
        ),
    ],
)
def test_revert_to_an_unavailable_value_exits_with_status_5(
    daemon: FakeDaemon, raftctl: Raftctl, answer: Any, sentence: str
) -> None:
    daemon.answers["Range"] = answer
    result = raftctl("kv", "revert", "k", "--to", "8")
    assert (result.code, result.err) == (5, f"raftctl: {sentence}\n")
    assert daemon.asked("Txn") == []


@pytest.mark.parametrize("revision", [None, 42])
def test_trim_reports_up_to_where_the_history_is_erased(fake_node, raftctl, revision):
    words = ("kv", "trim", *([str(revision)] if revision else []))
    fake_node.answers.update(Trim={}, Range={"items": [], "more": False, "revision": 58})
    assert raftctl(*words).text == f"erased the history up to revision {revision or 58}\n"
    assert json.loads(raftctl(*words, "-o", "json").text) == {"trimmed": revision or 58}
    assert fake_node.asked("Trim")[0]["revision"] == (revision or 58)

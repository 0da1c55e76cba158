"""`raftctl kv`: bytes are read and printed unchanged, and errors are explained."""

from __future__ import annotations

import json
import os
import re
import stat
import time
from pathlib import Path
from typing import Any

import pytest

from tests.raftctl.conftest import Golden, Raftctl
from tests.support import canned
from tests.support.canned import base64
from tests.support.fake_daemon import Error, FakeDaemon

_ALL_BYTES = bytes(range(1, 256))


def test_put_prints_the_revision(daemon: FakeDaemon, raftctl: Raftctl) -> None:
    assert raftctl("kv", "put", "app/mode", "blue").text == "revision 42 (new)\n"
    asked = {"key": base64(b"app/mode"), "value": base64(b"blue"), "timeout_ms": 4500}
    assert daemon.asked("Put") == [asked]
    result = raftctl("kv", "put", "app/mode", "blue", "-o", "json", "--timeout", "2")
    assert json.loads(result.out) == {"revision": 42, "existed": False}
    assert daemon.asked("Put")[1] == asked | {"timeout_ms": 1600}
    daemon.answers["Put"] = {"revision": 50, "existed": True}
    assert raftctl("kv", "put", "a", "b").text == "revision 50 (replaced)\n"


def test_words_are_the_bytes_the_shell_passed(daemon: FakeDaemon, raftctl: Raftctl) -> None:
    assert raftctl("kv", "put", "--", _ALL_BYTES, _ALL_BYTES[::-1]).code == 0
    (asked,) = daemon.asked("Put")
    assert (asked["key"], asked["value"]) == (base64(_ALL_BYTES), base64(_ALL_BYTES[::-1]))


def test_a_value_may_start_with_a_dash_behind_a_double_dash(
    daemon: FakeDaemon, raftctl: Raftctl
) -> None:
    assert raftctl("kv", "put", "offset", "--", "-5").code == 0
    assert daemon.asked("Put")[0]["value"] == base64(b"-5")


@pytest.mark.parametrize("words", [("-",), ("--file", "-")])
def test_a_value_from_standard_input(
    daemon: FakeDaemon, raftctl: Raftctl, words: tuple[str, ...]
) -> None:
    assert raftctl("kv", "put", "k", *words, stdin=b"\0\xff\n").code == 0
    assert daemon.asked("Put")[0]["value"] == base64(b"\0\xff\n")


def test_a_value_from_a_file(daemon: FakeDaemon, raftctl: Raftctl, tmp_path: Path) -> None:
    file = tmp_path / "value"
    file.write_bytes(b"\0\xff\n")
    assert raftctl("kv", "put", "k", "--file", str(file)).code == 0
    assert daemon.asked("Put")[0]["value"] == base64(b"\0\xff\n")
    missing = raftctl("kv", "put", "k", "--file", str(tmp_path / "no\x1bne"))
    assert missing.code == 1
    assert missing.err == f"raftctl: cannot read {tmp_path}/no\\x1bne: No such file or directory\n"


def test_an_endless_value_is_not_read_to_its_end(daemon: FakeDaemon, raftctl: Raftctl) -> None:
    result = raftctl("kv", "put", "k", "--file", "/dev/zero")
    assert (result.code, daemon.calls) == (1, [])
    assert result.err.startswith("raftctl: /dev/zero: too large: a key with its value")
    assert "limits.entry_bytes, which is 2097152 bytes by default" in result.err


def test_keys_and_values_can_be_given_and_printed_in_base64(
    daemon: FakeDaemon, raftctl: Raftctl
) -> None:
    raftctl("kv", "put", "--base64", base64(b"k\xff"), "-", stdin=b" AAD/\n")
    (asked,) = daemon.asked("Put")
    assert (asked["key"], asked["value"]) == (base64(b"k\xff"), base64(b"\0\0\xff"))
    assert raftctl("kv", "get", "--base64", base64(b"app/mode")).text == base64(b"blue") + "\n"
    found = json.loads(raftctl("kv", "get", "--base64", "-o", "json", base64(b"app/mode")).out)
    expected = {"key_base64": base64(b"app/mode"), "value_base64": base64(b"blue")}
    assert found == expected | {"created": 7, "modified": 42, "version": 2, "revision": 42}
    assert raftctl("kv", "range", "--base64", "--keys-only").text == "YXBwLzE=\nYXBwLzI=\n"


@pytest.mark.parametrize("word", ["!", "AA", "AAA=\n", "é"])
def test_invalid_base64_is_a_usage_error(daemon: FakeDaemon, raftctl: Raftctl, word: str) -> None:
    result = raftctl("kv", "get", "--base64", word)
    assert (result.code, daemon.calls) == (2, [])
    assert result.err.startswith("raftctl: KEY is not base64 (")


def test_get_prints_the_bytes_as_they_are(daemon: FakeDaemon, raftctl: Raftctl) -> None:
    daemon.answers["Get"] = {"item": canned.item(b"k", _ALL_BYTES)}
    assert raftctl("kv", "get", "k").out == _ALL_BYTES
    shown = raftctl("kv", "get", "k", terminal=True).text
    assert [char for char in shown if not char.isprintable()] == ["\t", "\n", "\n"]
    assert "\\x1b" in shown
    assert raftctl("kv", "get", "k", "--raw", terminal=True).out == _ALL_BYTES
    daemon.answers["Get"] = {"item": canned.item(b"k", b"line\n")}
    assert raftctl("kv", "get", "k", terminal=True).out == b"line\n", "it ends already"
    asked = {"key": base64(b"k"), "timeout_ms": 4500}
    assert daemon.asked("Get") == [asked] * 4
    raftctl("kv", "get", "k", "--stale")
    assert daemon.asked("Get")[-1] == asked | {"stale": True}


def test_a_table_in_a_pipe_has_one_line_for_each_row(daemon, raftctl):
    items = [canned.item(b"a", b"x" * 200), canned.item(b"b\nc", b"y\nz")]
    daemon.answers["Range"] = {"items": items, "more": False, "revision": 42}
    rows = [line.split() for line in raftctl("kv", "range").text.splitlines()[1:]]
    assert rows == [["42", "a", "x" * 200], ["42", "b\\x0ac", "y\\x0az"]]
    assert raftctl("members", columns=20).text == raftctl("members", columns=200).text


def test_json_has_text_where_it_is_text(daemon: FakeDaemon, raftctl: Raftctl) -> None:
    daemon.answers["Get"] = {"item": canned.item("ключ\x7f\x1b".encode(), b"\xff\0")}
    result = raftctl("kv", "get", "k", "-o", "json")
    assert all(0x20 <= byte < 0x7F for byte in result.out[:-1])
    expected = {"key": "ключ\x7f\x1b", "value_base64": "/wA="}
    assert json.loads(result.out) == expected | {
        "created": 7,
        "modified": 42,
        "version": 2,
        "revision": 42,
    }


def test_delete_prints_the_revision(daemon: FakeDaemon, raftctl: Raftctl) -> None:
    assert raftctl("kv", "delete", "k").text == "revision 43 (deleted)\n"
    daemon.answers["Delete"] = {"revision": 44, "deleted": 0}
    gone = raftctl("kv", "delete", "k")
    assert (gone.code, gone.text) == (0, "revision 44 (did not exist)\n")
    found = json.loads(raftctl("kv", "delete", "k", "-o", "json").out)
    assert found == {"revision": 44, "existed": False}


def test_delete_with_a_prefix(daemon: FakeDaemon, raftctl: Raftctl) -> None:
    """A large number of keys is deleted in steps."""
    left = [20_007]

    def answer(asked: dict[str, Any]) -> Any:
        (operation,) = asked["then"]
        assert operation.items() >= {"delete": base64(b"k/"), "prefix": True}.items()
        if "limit" not in operation and left[0] > 10_000:
            return Error("io.raftd.KV.Refused", {"reason": "too many", "code": "too-many-keys"})
        count = min(left[0], 10_000)
        left[0] -= count
        results = [{"items": [], "more": False, "deleted": count}]
        return {"succeeded": True, "revision": 44, "failed": [], "results": results}

    daemon.answers["Txn"] = answer
    assert raftctl("kv", "delete", "k/", "--prefix").text == "revision 44 (20007 keys deleted)\n"
    assert len(daemon.asked("Txn")) == 4
    left[0] = 1
    assert raftctl("kv", "delete", "k/", "--prefix").text == "revision 44 (1 key deleted)\n"
    found = json.loads(raftctl("kv", "delete", "k/", "--prefix", "-o", "json").out)
    assert found == {"revision": 44, "deleted": 0}
    result = raftctl("kv", "delete", "", "--prefix")
    assert (result.code, len(daemon.asked("Txn"))) == (2, 6)
    assert "An empty KEY with --prefix would remove all keys." in result.err


def test_get_and_range_read_at_the_given_revision(daemon: FakeDaemon, raftctl: Raftctl) -> None:
    raftctl("kv", "get", "k", "--revision", "7")
    assert daemon.asked("Get")[0]["revision"] == 7
    raftctl("kv", "range", "k", "--revision", "7")
    assert daemon.asked("Range")[0]["revision"] == 7


def _many(count: int) -> Any:
    """The answers of a store with `count` keys, up to 1000 at a time."""
    keys = [f"key/{number:05d}".encode() for number in range(count)]

    def answer(asked: dict[str, Any]) -> dict[str, Any]:
        start = 0
        if "after" in asked:
            start = [base64(key) for key in keys].index(asked["after"]) + 1
        page = keys[start : start + min(asked["limit"], 1000)]
        items = [canned.item(key, b"v") for key in page]
        return {"items": items, "more": start + len(page) < count, "revision": 42}

    return answer


def test_range_turns_pages_until_the_end_or_the_limit(daemon: FakeDaemon, raftctl: Raftctl) -> None:
    daemon.answers["Range"] = _many(2500)
    everything = raftctl("kv", "range", "--keys-only").text.splitlines()
    assert everything == [f"key/{number:05d}" for number in range(2500)]
    limited = raftctl("kv", "range", "key/", "--limit", "1001", "-o", "json").text.splitlines()
    assert [json.loads(line)["key"] for line in limited] == everything[:1001]
    pages = daemon.asked("Range")[3:]
    asked = {"prefix": base64(b"key/"), "timeout_ms": 4500}
    after = base64(b"key/00999")
    assert pages == [asked | {"limit": 1000}, asked | {"limit": 1, "after": after, "revision": 42}]


def test_a_range_without_progress_ends_with_an_error(daemon: FakeDaemon, raftctl: Raftctl) -> None:
    for items in ([], [canned.item(b"a", b"")]):
        daemon.answers["Range"] = {"items": items, "more": True, "revision": 42}
        result = raftctl("kv", "range")
        assert result.code == 1
        assert "reported more keys but did not return them" in result.err


def test_range_on_a_terminal_is_a_table(
    daemon: FakeDaemon, raftctl: Raftctl, golden: Golden
) -> None:
    items = [
        canned.item(b"app/mode", b"blue", 7),
        canned.item(b"app/\x1b[2Jmode\n", b"\xff\0 back\\slash", 12_345_678),
        canned.item("app/名前".encode(), ("東京" * 40).encode(), 9),
        canned.item(b"app/text", b"word " * 40, 10),
    ]
    daemon.answers["Range"] = {"items": items, "more": False, "revision": 42}
    golden.check(
        "kv_range",
        raftctl("kv", "range", "app/", terminal=True)
        .text.replace("\x1b[1m", "")
        .replace("\x1b[0m", ""),
    )
    assert ("word " * 40).rstrip() in raftctl("kv", "range", "app/").text, "a pipe gets all of it"


def test_an_empty_range_exits_with_status_0(daemon: FakeDaemon, raftctl: Raftctl) -> None:
    daemon.answers["Range"] = {"items": [], "more": False, "revision": 42}
    result = raftctl("kv", "range", "nothing/")
    assert (result.code, result.out, result.err) == (0, b"", "")


@pytest.mark.parametrize(
    ("words", "asked"),
    [
        (("--expect", "old", "new"), ({"value": "b2xk"}, {"put": "aw==", "value": "bmV3"})),
        (("--expect-revision", "0", "new"), ({"modified": 0}, {"put": "aw==", "value": "bmV3"})),
        (("--absent", "--file", "-"), ({"modified": 0}, {"put": "aw==", "value": "bmV3"})),
        (("--expect", "", "--delete"), ({"value": ""}, {"delete": "aw=="})),
    ],
)
def test_cas_is_a_transaction(
    daemon: FakeDaemon, raftctl: Raftctl, words: tuple[str, ...], asked: tuple[Any, Any]
) -> None:
    result = raftctl("kv", "cas", "k", *words, stdin=b"new")
    outcome = "deleted" if "--delete" in words else "replaced" if "old" in words else "new"
    assert (result.code, result.text) == (0, f"revision 44 ({outcome})\n")
    compare, change = asked
    assert daemon.asked("Txn") == [
        {
            "compare": [{"key": "aw==", "is": "="} | compare],
            "then": [change],
            "otherwise": [{"get": "aw=="}],
            "timeout_ms": 4500,
        }
    ]


@pytest.mark.parametrize(
    ("found", "sentence"),
    [
        ([], "the key does not exist"),
        (
            [canned.item(b"k", b"v\xff" + b"w" * 100, 9)],
            'the key has revision 9 and value "v\\xff' + "w" * 52 + '..."',
        ),
    ],
)
def test_a_failed_cas_reports_the_current_value(
    daemon: FakeDaemon, raftctl: Raftctl, found: list[Any], sentence: str
) -> None:
    results = [{"items": found, "more": False, "deleted": 0}]
    daemon.answers["Txn"] = {"succeeded": False, "revision": 9, "failed": [0], "results": results}
    result = raftctl("kv", "cas", "k", "v", "--absent")
    assert (result.code, result.out) == (8, b"")
    assert result.err == f"raftctl: compare failed, nothing was changed: {sentence}\n"


@pytest.mark.parametrize(
    ("words", "sentence"),
    [
        (("put", "k"), "Specify exactly one of: VALUE or --file."),
        (("put", "k", "v", "--file", "f"), "Specify exactly one of: VALUE or --file."),
        (
            ("cas", "k", "v"),
            "Specify exactly one of: --expect or --expect-revision or --absent.",
        ),
        (
            ("cas", "k", "v", "--absent", "--expect-revision", "0"),
            "Specify exactly one of: --expect or --expect-revision or --absent.",
        ),
        (("cas", "k", "--absent"), "Specify exactly one of: VALUE or --file or --delete."),
        (("cas", "k", "v", "--absent", "--delete"), "Specify exactly one of: VALUE or --file or"),
        (("get",), "Missing argument 'KEY'."),
        (("range", "--limit", "0"), "Invalid value for '--limit'"),
    ],
)
def test_wrong_arguments_are_usage_errors(
    daemon: FakeDaemon, raftctl: Raftctl, words: tuple[str, ...], sentence: str
) -> None:
    result = raftctl("kv", *words)
    assert (result.code, daemon.calls) == (2, [])
    assert result.err.startswith(f"raftctl: {sentence}")
    assert result.err.endswith(f"Try 'raftctl kv {words[0]} --help'.\n")


def test_a_value_goes_through_a_pipe_untouched(
    daemon: FakeDaemon, raftctl: Raftctl, tmp_path: Path
) -> None:
    """Standard input is also read to its end if it is not a regular file."""
    fifo = tmp_path / "fifo"
    os.mkfifo(fifo)
    assert stat.S_ISFIFO(fifo.stat().st_mode)
    writer = os.fork()
    if writer == 0:
        fifo.write_bytes(b"x" * 100_000)
        os._exit(0)
    assert raftctl("kv", "put", "k", "--file", str(fifo)).code == 0
    os.waitpid(writer, 0)
    assert daemon.asked("Put")[0]["value"] == base64(b"x" * 100_000)


HELD = {"lease": 41, "ttl_ms": 30_000, "until_ms": 10**12}


def test_a_key_with_a_ttl_gets_a_lease_and_its_expiry_is_printed(
    daemon: FakeDaemon, raftctl: Raftctl
) -> None:
    until_ms = int((time.clock_gettime(time.CLOCK_BOOTTIME) + 30) * 1000)
    daemon.answers["Grant"] = HELD | {"until_ms": until_ms}
    shown = raftctl("kv", "put", "--ttl", "30s", "k", "v").text
    assert re.fullmatch(r"revision 42 \(new\), exists until \d{4}-\d\d-\d\dT\S+\n", shown)
    assert daemon.asked("Grant") == [{"ttl_ms": 30_000, "timeout_ms": 4500}]
    assert daemon.asked("Put")[0]["lease"] == 41
    found = json.loads(raftctl("kv", "put", "--ttl", "30s", "k", "v", "-o", "json").out)
    assert abs(found.pop("until_ms") - time.time() * 1000) < 60_000
    assert found == {"revision": 42, "existed": False, "lease": 41, "ttl_ms": 30_000}


def test_a_ttl_below_the_minimum_reports_the_minimum(daemon: FakeDaemon, raftctl: Raftctl) -> None:
    daemon.answers["Grant"] = HELD | {"ttl_ms": 7000}
    shown = raftctl("kv", "put", "--ttl", "1s", "k", "v").text
    assert shown.endswith(": the minimum TTL is 7.0 s\n")


@pytest.mark.parametrize(
    ("text", "ttl"), [("90s", 90), ("5min", 300), ("5m", 300), ("2h", 7200), ("3650d", 315_360_000)]
)
def test_a_ttl_accepts_units_of_time(
    daemon: FakeDaemon, raftctl: Raftctl, text: str, ttl: int
) -> None:
    daemon.answers["Grant"] = HELD
    assert raftctl("kv", "put", "--ttl", text, "k", "v").code == 0
    assert daemon.asked("Grant")[0]["ttl_ms"] == ttl * 1000


@pytest.mark.parametrize("text", ["", "0", "0s", "-1s", "1,5h", "1x", "3651d", "9" * 20 + "s"])
def test_an_invalid_ttl_is_a_usage_error(daemon: FakeDaemon, raftctl: Raftctl, text: str) -> None:
    result = raftctl("kv", "put", "--ttl", text, "k", "v")
    assert (result.code, daemon.calls) == (2, [])
    assert f"{text!r} is not a duration" in result.err


def test_a_lease_without_a_key_is_revoked(daemon: FakeDaemon, raftctl: Raftctl) -> None:
    daemon.answers["Grant"] = HELD
    daemon.answers["Put"] = Error("io.raftd.KV.Invalid", {"reason": "a key has 1 to 1024 bytes"})
    result = raftctl("kv", "put", "--ttl", "1d", "", "v")
    assert (result.code, result.err) == (2, "raftctl: a key has 1 to 1024 bytes\n")
    assert daemon.asked("Revoke") == [{"lease": 41, "timeout_ms": 4500}]


@pytest.mark.parametrize(
    ("error", "code", "sentence"),
    [
        ("NoQuorum", 4, "no quorum: because; run `raftctl status` to check the members"),
        ("OutcomeUnknown", 4, "no quorum: because; run `raftctl status` to check the members"),
        ("Refused", 6, "refused: because"),
    ],
)
def test_without_a_lease_no_key_is_put(
    daemon: FakeDaemon, raftctl: Raftctl, error: str, code: int, sentence: str
) -> None:
    daemon.answers["Grant"] = Error(f"io.raftd.Leases.{error}", {"reason": "because"})
    result = raftctl("kv", "put", "--ttl", "1d", "k", "v")
    assert (result.code, result.err) == (code, f"raftctl: {sentence}\n")
    assert daemon.asked("Put") == []


def test_leases_are_shown_if_there_are_some(daemon: FakeDaemon, raftctl: Raftctl) -> None:
    a, b, c, d = (canned.item(key, b"1") for key in (b"a", b"b", b"c", b"d"))
    pages = [[a], [b | {"lease": 41}, c], [d]]
    answers = iter({"items": page, "more": page != pages[-1], "revision": 42} for page in pages)
    daemon.answers["Range"] = lambda _: next(answers)
    assert raftctl("kv", "range").text == (
        "REVISION  KEY  VALUE\n"
        "      42  a    1\n"
        "REVISION  KEY  LEASE  VALUE\n"
        "      42  b       41  1\n"
        "      42  c        -  1\n"
        "REVISION  KEY  VALUE\n"
        "      42  d    1\n"
    )

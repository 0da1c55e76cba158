"""`raftctl kv txn`: the transaction that it sends, and how it reports the outcome."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from tests.raftctl.conftest import Raftctl
from tests.support import canned
from tests.support.canned import base64
from tests.support.fake_daemon import FakeDaemon

K, V = base64(b"k"), base64(b"v")
NOTHING = {"items": [], "more": False, "deleted": 0}


def refused(*failed: int, results: Any = ()) -> dict[str, Any]:
    return {"succeeded": False, "revision": 9, "failed": list(failed), "results": list(results)}


@pytest.mark.parametrize(
    ("words", "asked"),
    [
        (("--if-value", "k", "v"), {"compare": [{"key": K, "is": "=", "value": V}]}),
        (("--if-revision", "k", "7"), {"compare": [{"key": K, "is": "=", "modified": 7}]}),
        (("--if-absent", "k"), {"compare": [{"key": K, "is": "=", "absent": True}]}),
        (("--if-exists", "k"), {"compare": [{"key": K, "is": ">", "version": 0}]}),
        (("--if-held", "k", "7"), {"compare": [{"key": K, "is": "=", "held": 7}]}),
        (
            ("--delete", "k", "--put", "k", "v", "--put", "v", "k", "--get", "k"),
            {"then": [{"get": K}, {"put": K, "value": V}, {"put": V, "value": K}, {"delete": K}]},
        ),
        (("--delete-prefix", "k"), {"then": [{"delete": K, "prefix": True}]}),
        (
            ("--else-put", "k", "v", "--else-delete", "k", "--else-get", "k"),
            {"otherwise": [{"get": K}, {"put": K, "value": V}, {"delete": K}]},
        ),
        (("--base64", "--put", K, V), {"then": [{"put": K, "value": V}]}),
    ],
)
def test_each_option_becomes_a_comparison_or_an_operation(
    daemon: FakeDaemon, raftctl: Raftctl, words: tuple[str, ...], asked: dict[str, Any]
) -> None:
    result = raftctl("kv", "txn", *words)
    assert (result.code, result.text) == (0, "revision 44\n")
    empty = {"compare": [], "then": [], "otherwise": [], "timeout_ms": 4500}
    assert daemon.asked("Txn") == [empty | asked]


def test_a_file_has_text_and_the_socket_base64(
    daemon: FakeDaemon, raftctl: Raftctl, tmp_path: Path
) -> None:
    inner = {"compare": [{"key": "k", "is": "!=", "value": "v"}], "then": [{"delete": "k"}]}
    given = {"then": [{"put": "k", "value": "v", "lease": 7}, {"txn": inner}]}
    (tmp_path / "file").write_text(json.dumps(given))
    assert raftctl("kv", "txn", str(tmp_path / "file")).code == 0
    assert raftctl("kv", "txn", "-", stdin=json.dumps(given).encode()).code == 0
    expected = {
        "compare": [],
        "otherwise": [],
        "then": [
            {"put": K, "value": V, "lease": 7},
            {
                "txn": {
                    "compare": [{"key": K, "is": "!=", "value": V}],
                    "then": [{"delete": K}],
                    "otherwise": [],
                }
            },
        ],
        "timeout_ms": 4500,
    }
    assert daemon.asked("Txn") == [expected] * 2
    raw = json.dumps({"then": [{"get": K}]}).encode()
    assert raftctl("kv", "txn", "--base64", "-", stdin=raw).code == 0
    assert daemon.asked("Txn")[-1]["then"] == [{"get": K}]


def test_a_file_can_compare_the_lease_of_a_key(fake_node, raftctl) -> None:
    fake_node.answers["Txn"] = refused(0)
    result = raftctl("kv", "txn", "-", stdin=b'{"compare": [{"key": "k", "is": ">", "lease": 0}]}')
    assert result.err == 'raftctl: compare failed: the lease of "k" is not > 0\n'
    assert fake_node.asked("Txn")[0]["compare"] == [{"key": K, "is": ">", "lease": 0}]


def test_a_file_that_is_nested_too_deeply_is_a_usage_error(fake_node, raftctl) -> None:
    given: dict[str, Any] = {"then": [{"delete": "k"}]}
    for _ in range(20):
        given = {"then": [{"txn": given}]}
    result = raftctl("kv", "txn", "-", stdin=json.dumps(given).encode())
    assert (result.code, fake_node.calls) == (2, [])
    assert "at most 8 transactions" in result.err


def test_what_was_read_is_shown(daemon: FakeDaemon, raftctl: Raftctl) -> None:
    found = NOTHING | {"items": [canned.item(b"k", b"v")]}
    inner = {"txn": {"succeeded": True, "revision": 44, "failed": [], "results": [found]}}
    results = [found, NOTHING, NOTHING | inner]
    daemon.answers["Txn"] = {"succeeded": True, "revision": 44, "failed": [], "results": results}
    assert raftctl("kv", "txn", "--get", "k").text == (
        "revision 44\nREVISION  KEY  VALUE\n      42  k    v\n      42  k    v\n"
    )
    answer = json.loads(raftctl("kv", "txn", "--get", "k", "-o", "json").out)
    item = {"key": "k", "value": "v", "created": 7, "modified": 42, "version": 2, "revision": 42}
    assert answer["results"][0] == NOTHING | {"items": [item]}
    assert answer["results"][2]["txn"]["results"][0]["items"] == [item]


@pytest.mark.parametrize(
    ("words", "sentence"),
    [
        (("--if-value", "k", "v"), 'the value of "k" is not "v"'),
        (("--if-revision", "k", "7"), 'the revision of "k" is not 7'),
        (("--if-absent", "k"), '"k" exists'),
        (("--if-exists", "k"), '"k" does not exist'),
        (("--if-held", "k", "7"), '"k" is not held with token 7'),
    ],
)
def test_a_failed_transaction_reports_the_false_comparison(
    daemon: FakeDaemon, raftctl: Raftctl, words: tuple[str, ...], sentence: str
) -> None:
    found = NOTHING | {"items": [canned.item(b"k", b"v")]}
    daemon.answers["Txn"] = refused(0, results=[found])
    result = raftctl("kv", "txn", *words, "--else-get", "k")
    assert result.code == 8
    assert result.text.splitlines()[-1] == "      42  k    v"
    assert result.err == f"raftctl: compare failed: {sentence}\n"


def test_lost_results_are_not_taken_for_missing_keys(daemon: FakeDaemon, raftctl: Raftctl) -> None:
    answer = refused() | {"succeeded": True, "results_lost": "it was trimmed"}
    daemon.answers["Txn"] = answer
    words = "kv", "txn", "--get", "k", "--put", "k", "v"
    result = raftctl(*words)
    assert (result.code, result.text) == (1, "revision 9\n")
    assert result.err == (
        "raftctl: the transaction was applied, but the results of its reads were lost:"
        " it was trimmed;"
        " do not repeat it\n"
    )
    assert json.loads(raftctl("-o", "json", *words).text) == answer


def test_all_false_comparisons_of_a_file_are_reported(daemon: FakeDaemon, raftctl: Raftctl) -> None:
    daemon.answers["Txn"] = refused(0, 2)
    compare = [
        {"key": "k", "is": "<", "version": 7},
        {"key": "k", "version": 7},
        {"key": "k", "is": "!=", "value": "v\n"},
    ]
    result = raftctl("kv", "txn", "-", stdin=json.dumps({"compare": compare}).encode())
    assert (result.code, result.text) == (8, "revision 9\n")
    assert result.err == (
        'raftctl: compare failed: the version of "k" is not < 7;'
        ' the value of "k" is not != "v\\x0a"\n'
    )


@pytest.mark.parametrize(
    ("words", "stdin", "sentence"),
    [
        ((), "", "Nothing to do: specify FILE, or options such as --put."),
        (("-",), "{}", "Nothing to do: specify FILE, or options such as --put."),
        (("-", "--get", "k"), "{}", "Specify either FILE or options, not both."),
        (
            ("--if-revision", "k", "x"),
            "",
            "Invalid value for '--if-revision': 'x' is",
        ),
        (("--delete-prefix", ""), "", "An empty PREFIX would remove all keys."),
        (("--put", "k"), "", "Option '--put' requires 2 arguments."),
        (("-",), "nonsense", "- is not JSON: "),
        (("-",), "[" * 100_000, "- is nested too deeply: at most 8 transactions"),
        (("-",), "[]", '-: expected one object with "compare", "then" and "otherwise"'),
        (("-",), '{"if": []}', '-: unknown field "if"; did you mean "compare"?'),
    ],
)
def test_invalid_arguments_are_usage_errors(
    daemon: FakeDaemon, raftctl: Raftctl, words: tuple[str, ...], stdin: str, sentence: str
) -> None:
    result = raftctl("kv", "txn", *words, stdin=stdin.encode())
    assert (result.code, daemon.calls) == (2, [])
    assert result.err.startswith(f"raftctl: {sentence}")

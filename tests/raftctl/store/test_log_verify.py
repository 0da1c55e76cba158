"""`raftctl log verify`: its output and its exit status, and related lines of `raftctl status`."""

from __future__ import annotations

import json

import msgspec
import pytest

from raftd import findings
from tests.support import canned
from tests.support.fake_daemon import Stream

DAMAGE = [
    {"file": "/data/wal/1.seg", "reason": "the checksum of a frame is wrong", "offset": 512},
    {"file": "/data/snapshots/9.snap", "reason": "the file is missing", "offset": None},
]


def test_intact_files(fake_node, raftctl) -> None:
    outcome = raftctl("log", "verify")
    assert outcome.code == 0
    assert outcome.text.splitlines() == [
        "Checked 2 segments and the snapshot up to entry 40, 128.0 MiB.",
        "No corruption found.",
    ]


@pytest.mark.parametrize(
    ("why_not_repaired", "words"),
    [(None, "has repaired its data"), ("it has no space", "repair its data: it has no space.")],
)
def test_corruption_is_a_failure_even_after_its_repair(
    fake_node, raftctl, why_not_repaired, words
) -> None:
    reply = canned.verification(
        damage=DAMAGE, repaired=why_not_repaired is None, why_not_repaired=why_not_repaired
    )
    fake_node.answers["VerifyLog"] = reply
    outcome = raftctl("log", "verify")
    assert outcome.code == 1
    assert "Corrupt: /data/wal/1.seg, byte 512: the checksum of a frame is wrong." in outcome.text
    assert "Corrupt: /data/snapshots/9.snap: the file is missing." in outcome.text
    assert words in outcome.text
    as_json = raftctl("log", "verify", "-o", "json")
    assert (as_json.code, json.loads(as_json.text)) == (1, reply["verification"])


def test_the_output_says_where_the_replaced_files_are(fake_node, raftctl) -> None:
    kept_in = "/data/set-aside-20260101T000000Z"
    reply = canned.verification(damage=DAMAGE, repaired=True, kept_in=kept_in)
    fake_node.answers["VerifyLog"] = reply
    assert f"are kept in {kept_in}." in raftctl("log", "verify").text


def test_progress_is_not_part_of_the_output(daemon, raftctl) -> None:
    progress = {"done_bytes": 1 << 20, "total_bytes": 128 << 20}
    daemon.answers["VerifyLog"] = Stream([progress, canned.verification()], ends=True)
    outcome = raftctl("log", "verify", "-o", "json")
    assert json.loads(outcome.text) == canned.verification()["verification"]


@pytest.mark.parametrize(
    ("code", "changes", "words"),
    [
        ("next-start-fails", {"must_not_stop": ["node2"]}, "node2 would not start again"),
        ("store-full", {}, "yes, but puts are refused"),
    ],
)
def test_the_status_agrees_with_findings_about_the_data(
    fake_node, raftctl, code, changes, words
) -> None:
    finding = msgspec.to_builtins(findings.finding(code, "node2", "the cause", "the command"))
    status = canned.healthy() | changes | {"findings": [finding]}
    fake_node.answers["GetStatus"] = {"status": status}
    assert words in raftctl("status").text

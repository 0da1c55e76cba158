"""`raftctl mute` and `unmute`, and how the health checks show muted warnings."""

import json
import time

import pytest

from tests.raftctl.ha.units_cluster import Cluster
from tests.support import canned

LOCAL = "service-local-data"
FOREVER = '{"until_ms": 0}'


@pytest.fixture(autouse=True)
def keys(daemon):
    return Cluster(daemon).keys


@pytest.fixture(autouse=True)
def status(daemon):
    status = canned.healthy() | {"findings": [canned.finding(LOCAL, "db.service", "stays")]}
    daemon.answers["GetStatus"] = lambda _: {"status": status}
    return status


def result(raftctl, *words):
    done = raftctl(*words, "-o", "json")
    assert done.code == 0, done.err
    return json.loads(done.text)


def test_both_commands_are_idempotent_with_either_spelling(raftctl, keys):
    listed = {"code": LOCAL, "subject": "db", "until_ms": None, "matches": ["db.service"]}
    muted = result(raftctl, "mute", LOCAL, "db")
    blocks_reboot, no_failover = muted.pop("warnings")
    assert muted == listed | {"changed": True}
    assert "can still block a reboot" in blocks_reboot
    assert "`raftctl units record db --accept local-data`" in no_failover
    assert not result(raftctl, "mute", LOCAL, "db.service")["changed"]
    assert keys == {f"raftd/mutes/{LOCAL}/db": FOREVER}
    assert result(raftctl, "mute") == listed
    assert not result(raftctl, "unmute", LOCAL, "d")["changed"]
    assert result(raftctl, "unmute", LOCAL, "db.service")["changed"]
    assert not result(raftctl, "unmute", LOCAL, "db")["changed"]
    assert raftctl("mute").text == "No mutes.\n"


def test_an_address_stands_for_its_set(raftctl, keys):
    keys["raftd/agents/db.service/1.json"] = '{"units": ["raftd-address@192.0.2.10-24.service"]}'
    assert result(raftctl, "mute", "address-unreachable", "192.0.2.10")["subject"] == "db"


def test_unmute_without_a_subject_removes_all_mutes_of_the_code(raftctl, keys):
    for words in ([LOCAL], [LOCAL, "db"], ["disk-low"]):
        raftctl("mute", *words)
    keys[f"raftd/mutes/{LOCAL}/invalid"] = "junk"
    assert (raftctl("unmute", LOCAL, "db").code, len(keys)) == (6, 4)
    raftctl("unmute", LOCAL)
    assert list(keys) == ["raftd/mutes/disk-low"]


def test_expired_mutes_are_hidden_and_then_deleted(raftctl, keys, monkeypatch):
    monkeypatch.setattr(time, "time_ns", lambda: 10**9)
    assert result(raftctl, "mute", LOCAL, "--for", "1min")["until_ms"] == 61_000
    monkeypatch.setattr(time, "time_ns", lambda: 61 * 10**9)
    assert raftctl("mute").text == "No mutes.\n"
    raftctl("mute", "disk-low")
    assert list(keys) == ["raftd/mutes/disk-low"]


def test_the_list_has_all_valid_mutes(raftctl, keys):
    for name in (LOCAL, "disk-low/\x1b", "no-tolerance", "no-such-code"):
        keys[f"raftd/mutes/{name}"] = FOREVER
    keys["raftd/mutes/disk-slow"] = "junk"
    assert [line.split() for line in raftctl("mute").text.splitlines()[1:]] == [
        ["disk-low", r"\x1b", "never", "-"],
        [LOCAL, "(all)", "never", "db.service"],
    ]


def test_the_command_reports_where_a_mute_has_no_effect(raftctl, status):
    assert f"matches; {LOCAL} is reported for db.service" in raftctl("mute", LOCAL, "bd").text
    assert "can still block a reboot" in raftctl("mute", "service-held").text
    status["findings"][0]["severity"] = "critical"
    assert "db.service is not muted while it is critical" in raftctl("mute", LOCAL).text


@pytest.mark.parametrize(
    ("words", "code", "message"),
    [
        (("mute", "DISK_LOW"), 2, "did you mean `disk-low`?"),
        (("unmute", "nginx"), 2, "`raftctl doctor` shows the code"),
        (("mute", LOCAL, ""), 2, "SUBJECT"),
        (("unmute", LOCAL, ".service"), 2, "SUBJECT"),
        (("mute", LOCAL, b"\xff"), 2, "SUBJECT"),
        (("mute", LOCAL, "--for", "0"), 2, "not a duration"),
        (("mute", "--for", "1h"), 2, "requires a CODE"),
        (("mute", LOCAL, "192.0.2.99"), 5, "no elected unit"),
        (("mute", "service-down"), 6, "too serious"),
        (("mute", "not-ready"), 6, "too serious"),
    ],
)
def test_an_invalid_or_forbidden_mute_changes_nothing(raftctl, keys, words, code, message):
    done = raftctl(*words)
    assert (done.code, keys) == (code, {})
    assert message in done.err


def test_a_muted_warning_stays_visible_and_hides_no_other(raftctl, status):
    status["findings"][0]["muted"] = True
    assert result(raftctl, "status", "--check")["reason"].endswith("failure; 1 muted warning")
    assert result(raftctl, "doctor")["findings"] == status["findings"]
    assert "db.service  (muted) stays" in raftctl("status").text
    status["findings"].append(canned.finding("job-failed", "report", "failed"))
    assert raftctl("status", "--check")[:2] == (1, b"RAFTD WARNING: report: failed\n")
    done = raftctl("doctor")
    heads = ["WARNING job-failed report", f"(muted) WARNING {LOCAL} db.service"]
    assert (done.code, done.text.splitlines()[::4]) == (1, heads)


def test_muting_a_dangerous_cause_says_that_the_warning_stays_active(raftctl, status):
    danger = canned.finding("replica-setup", "shop", "writes are not protected")
    status["findings"] = [danger | {"never_muted": True}]
    stored = result(raftctl, "mute", "replica-setup", "shop")
    assert (stored["changed"], stored["matches"]) == (True, [])
    (note,) = stored["warnings"]
    assert "stays active for shop" in note
    assert note in raftctl("mute").text

"""Commands that need several calls, and the first call on a host that was never set up."""

import hashlib

from raftctl.diagnosis import stopped_node
from raftd.ha.cluster import discovery
from raftd.ha.systemd import services
from tests.support import canned
from tests.support.fake_daemon import Error


def test_a_partial_delete_does_not_say_that_nothing_was_changed(daemon, raftctl):
    def step(_):
        if len(daemon.asked("Txn")) == 1:
            return Error("io.raftd.KV.Refused", {"reason": "too many", "code": "too-many-keys"})
        if len(daemon.asked("Txn")) > 2:
            return Error("io.raftd.KV.NoQuorum", {"reason": "no leader"})
        results = [{"items": [], "more": False, "deleted": 10_000}]
        return {"succeeded": True, "failed": [], "revision": 44, "results": results}

    daemon.answers["Txn"] = step
    result = raftctl("kv", "delete", "k/", "--prefix")
    assert (result.code, "10000 keys were deleted" in result.err) == (9, True)
    assert raftctl("kv", "delete", "k/", "--prefix").code == 4


def test_all_pages_of_a_range_show_one_revision(daemon, raftctl):
    def page(asked):
        item = canned.item(b"b" if "after" in asked else b"a", b"")
        return {"items": [item], "more": "after" not in asked, "revision": 42}

    daemon.answers["Range"] = page
    assert raftctl("kv", "range", "--keys-only").text == "a\nb\n"
    assert [each.get("revision") for each in daemon.asked("Range")] == [None, 42]


def test_a_fresh_host_is_told_of_init_and_join(raftctl, tmp_path, monkeypatch):
    monkeypatch.setattr(discovery, "CONFIGURATIONS", str(tmp_path))
    monkeypatch.setattr(discovery, "DATA", str(tmp_path))
    monkeypatch.setattr(stopped_node, "SYSTEM_DIRECTORY", tmp_path)
    monkeypatch.setattr(services, "finding", lambda _: ("raftd@node1 is stopped", ""))
    monkeypatch.setattr(discovery.discovery, "find", nobody)
    monkeypatch.delenv("RAFTD_SOCKET", raising=False)
    (tmp_path / "node1.toml").write_text(f"#\n# {hashlib.sha256(b'#' + bytes([10])).hexdigest()}\n")
    for command in ("doctor", "status"):
        result = raftctl(command)
        said = " ".join((result.text if command == "doctor" else result.err).split())
        assert (result.code, "raftd init" in said, "raftd join" in said) == (3, True, True)
    (tmp_path / "node1").mkdir()
    assert "is stopped" in raftctl("status").err


def nobody(*_):
    raise discovery.NoDaemon("socket", "none")

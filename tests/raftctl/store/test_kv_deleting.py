"""`raftctl kv` deletes the key of a lock only with --force."""

import json

import pytest

from raftd.ha.base.exit_codes import ExitCode
from tests.support import canned


@pytest.mark.parametrize(
    "words",
    [
        ("delete", "backup/2a"),
        ("delete", "--prefix", "back"),
        ("cas", "backup/2a", "--expect", "x", "--delete"),
        ("txn", "--else-delete", "backup/2a"),
        ("txn", "--delete-prefix", "backup/"),
        ("txn", "FILE"),
    ],
)
def test_a_lock_is_broken_only_by_force(raftctl, fake_node, tmp_path, words):
    file = tmp_path / "txn.json"
    file.write_text(json.dumps({"otherwise": [{"txn": {"then": [{"delete": "backup/2a"}]}}]}))
    words = ["kv", *(str(file) if word == "FILE" else word for word in words)]
    item = canned.item(b"backup/2a", b"") | {"lease": 42}
    fake_node.answers["Range"] = {"items": [item], "more": False, "revision": 42}
    fake_node.answers["Locks"] = {"claims": [{"lock": canned.base64(b"backup"), "lease": 42}]}
    fake_node.answers["Txn"] = {"succeeded": True, "revision": 44, "failed": [], "results": []}

    refused = raftctl(*words)
    assert refused.code == ExitCode.REFUSED
    assert 'would break the lock "backup"' in refused.err
    assert "with --force" in refused.err
    assert fake_node.asked("Txn") == fake_node.asked("Delete") == []
    assert raftctl(*words, "--force").code == 0


def test_a_lock_that_is_acquired_after_the_check_is_not_broken(raftctl, fake_node):
    def txn(asked):
        is_guarded = {"key": canned.base64(b"backup"), "is": "=", "held": 0} in asked["compare"]
        return {"succeeded": not is_guarded, "revision": 44, "failed": [], "results": []}

    fake_node.answers["Txn"] = txn
    assert raftctl("kv", "delete", "--prefix", "backup/").code == ExitCode.REFUSED

"""A stale backup is saved and marked, and is a success only on request."""

import hashlib
import json

import pytest

from raftd.ha.base.exit_codes import ExitCode
from raftd.ha.cluster.connection import NodeConnection
from raftd.storage.backup import Backup
from tests.support import canned

DATA = b"the state"
ABOUT = Backup("0" * 32, 12, 4, {}, "node1", "0.8.0", 0, 9, hashlib.sha256(DATA).hexdigest())


@pytest.mark.parametrize(
    ("reason", "options", "code", "is_stale"),
    [
        (None, (), 0, False),
        (None, ("--stale",), 0, False),
        (None, ("--newest",), 0, True),
        ("no leader", (), ExitCode.NO_QUORUM, True),
        ("no leader", ("--stale",), 0, True),
    ],
    ids=["current", "accepted", "newest", "stale", "stale-accepted"],
)
def test_a_stale_backup_is_marked_and_fails_unless_it_was_requested(
    raftctl, fake_node, monkeypatch, tmp_path, reason, options, code, is_stale
):
    fake_node.answers["Take"] = {"snapshot": ABOUT._asdict(), "stale_reason": reason}
    replies = [{"snapshot": ABOUT._asdict()}, {"data": canned.base64(DATA)}]
    monkeypatch.setattr(NodeConnection, "stream", lambda _, call: map(call.answer, replies))
    file = str(tmp_path / "backup")
    saved = raftctl("snapshot", "save", file, *options, "-o", "json")
    assert (saved.code, "may be stale" in saved.err) == (code, is_stale)
    assert json.loads(saved.text)["stale"] == is_stale
    assert json.loads(raftctl("snapshot", "inspect", file, "-o", "json").text)["stale"] == is_stale
    assert ("\nStale " in raftctl("snapshot", "inspect", file).text) == is_stale

"""`raftctl snapshot take` succeeds only if the node has stored the snapshot."""

import pytest

from raftd.storage.backup import Backup

SNAPSHOT = Backup("0" * 32, 40, 4, {}, "node1", "0.8.0", 0, 2048, "0" * 64)._asdict()


def test_a_stored_snapshot_is_described(fake_node, raftctl):
    fake_node.answers["Take"] = {"snapshot": SNAPSHOT, "stale": False, "stale_reason": None}
    outcome = raftctl("snapshot", "take")
    assert outcome.code == 0
    assert "snapshot up to entry 40" in outcome.text


@pytest.mark.parametrize("output", ["table", "json"])
def test_a_temporary_copy_is_a_failure(fake_node, raftctl, output):
    copy = {**SNAPSHOT, "why_not_stored": "the current snapshot is corrupt"}
    fake_node.answers["Take"] = {"snapshot": copy, "stale": False, "stale_reason": None}
    outcome = raftctl("snapshot", "take", "-o", output)
    assert outcome.code == 6
    assert "cannot take a snapshot: the current snapshot is corrupt" in outcome.err

"""A prefix with more keys than one transaction can change is deleted in steps."""

import pytest

from raftd.client import Delete, OutcomeUnknown, Put, Refused, deleting
from raftd.scheduler.future import Future
from raftd.state_machine.kv import transactions


@pytest.mark.parametrize("level", [1, 2])
def test_a_large_prefix_is_deleted(make_client, live_path, node, monkeypatch, level):
    node.feature_level = level
    with make_client(live_path) as client:
        client.txn([], [Put(f"p/{n}", "") for n in range(25)] + [Put("q", "")])
        monkeypatch.setattr(transactions, "MAX_CHANGES", 10)
        monkeypatch.setattr(deleting, "BATCH_SIZE", 4)
        with pytest.raises(Refused) as raised:
            client.txn([], [Delete("p/", prefix=True)])
        assert raised.value.code == ("too-many-keys" if level == 2 else "refused")
        assert client.delete("p/", prefix=True).deleted == 25
    assert [*node.items] == [b"q"]


def test_a_failure_reports_what_was_deleted_before(make_client, live_path, node, monkeypatch):
    with make_client(live_path) as client:
        client.txn([], [Put(f"p/{n}", "") for n in range(25)])
        monkeypatch.setattr(transactions, "MAX_CHANGES", 10)
        monkeypatch.setattr(deleting, "BATCH_SIZE", 4)
        propose, refused = node.propose, Future.failed(Refused("no"))
        node.propose = lambda *a, **k: propose(*a, **k) if len(node.items) > 20 else refused
        with pytest.raises(OutcomeUnknown, match="8 keys were deleted"):
            client.delete("p/", prefix=True)

"""A prefix with more keys than one transaction can change is deleted in steps."""

import pytest

from raftd.client import Delete, OutcomeUnknown, Put, Refused, Txn, deleting, lock_keys
from raftd.scheduler.future import Future
from raftd.state_machine.kv import transactions


def test_a_large_prefix_is_deleted(make_client, live_path, node, monkeypatch):
    with make_client(live_path) as client:
        client.txn([], [Put(f"p/{n}", "") for n in range(25)] + [Put("q", "")])
        monkeypatch.setattr(transactions, "MAX_CHANGES", 10)
        monkeypatch.setattr(deleting, "BATCH_SIZE", 4)
        with pytest.raises(Refused) as raised:
            client.txn([], [Delete("p/", prefix=True)])
        assert raised.value.code == "too-many-keys"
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


@pytest.fixture
def locked(make_client, live_path):
    """A client, and the key with which somebody holds the lock "backup"."""
    with make_client(live_path) as client:
        lease = client.lease(30)
        key = f"backup/{lease.id:x}"
        client.txn([], [Put(key, "", lease=lease.id), Put("backup/last", ""), Put("backup/ff", "")])
        yield client, key


MANY = [Delete(f"users/{number}") for number in range(1, 30)]


@pytest.mark.parametrize(
    "delete",
    [
        lambda client, key, **force: client.delete(key, **force),
        lambda client, _, **force: client.delete("backup/", prefix=True, **force),
        lambda client, _, **force: client.delete("b", prefix=True, **force),
        lambda client, key, **force: client.txn([], [*MANY, Delete(key)], **force),
        lambda client, _, **force: client.txn([], [Txn([], [Delete("b", prefix=True)])], **force),
    ],
    ids=["key", "name", "prefix", "txn", "nested"],
)
def test_only_a_forced_deletion_breaks_a_lock(locked, node, delete):
    client, key = locked
    with pytest.raises(Refused, match='the lock "backup"') as raised:
        delete(client, key)
    assert (raised.value.code, len(node.items)) == ("lock-in-use", 3)
    delete(client, key, force=True)
    assert key.encode() not in node.items


def test_the_keys_beside_a_lock_can_be_deleted(locked, node):
    client, key = locked
    assert client.delete("backup/ff").deleted == client.delete("backup/l", prefix=True).deleted == 1
    assert client.txn([], MANY)
    assert [*node.items] == [key.encode()]


def test_a_lock_that_is_acquired_after_the_check_is_not_broken(locked, node, monkeypatch):
    client, _ = locked
    monkeypatch.setattr(lock_keys, "checks", lambda _: [])
    with pytest.raises(Refused, match='the lock "backup"'):
        client.delete("backup/", prefix=True)
    assert len(node.items) == 3

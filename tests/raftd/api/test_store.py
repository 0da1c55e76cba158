"""raftd.api.kv.store: typed calls, and the exceptions that say why one was not done."""

from __future__ import annotations

from typing import cast

import pytest

from raftd import errors
from raftd.api.base.access import Caller
from raftd.api.kv.store import Store
from raftd.node.node import Node
from raftd.state_machine.kv.commands import (
    Changed,
    Compare,
    Delete,
    DeletePrefix,
    Get,
    LeaseGrant,
    Put,
    Trim,
    Txn,
)
from raftd.state_machine.kv.outcome import Done, Outcome
from raftd.state_machine.kv.queries import Item, Items
from tests.raftd.varlink.fake_node import FakeNode

SOMEBODY = 4711


@pytest.fixture
def node() -> FakeNode:
    return FakeNode()


@pytest.fixture
def store(node: FakeNode) -> Store:
    return Store(cast("Node", node))


async def test_reads_return_what_was_written(store: Store) -> None:
    assert await store.put(b"a", b"1", caller=Caller(5), timeout=1) == Changed(1, existed=False)
    assert await store.change(LeaseGrant(9000, 7), caller=Caller(5), timeout=1) == Changed(
        2, existed=False
    )
    assert await store.put(b"b", b"2", 7, caller=Caller(5), timeout=1) == Changed(3, existed=False)
    assert await store.get(b"a", caller=Caller(0), timeout=1) == Item(b"a", b"1", 1, 1, 1)
    assert await store.get(b"b", caller=Caller(0), timeout=1) == Item(b"b", b"2", 3, 3, 1, 7)
    found = await store.range(caller=Caller(0), timeout=1, limit=1)
    assert found == Items((Item(b"a", b"1", 1, 1, 1),), more=True, applied_index=3)
    assert await store.delete(b"a", caller=Caller(5), timeout=1) == Changed(4, existed=True)
    assert await store.get(b"a", caller=Caller(0), timeout=1) is None


async def test_earlier_revisions_can_be_read_until_they_are_trimmed(
    store: Store, node: FakeNode
) -> None:
    await store.put(b"a", b"1", caller=Caller(5), timeout=1)
    await store.put(b"a", b"2", caller=Caller(6), timeout=1)
    await store.delete(b"a", caller=Caller(7), timeout=1)
    assert await store.get(b"a", revision=2, caller=Caller(0), timeout=1) == Item(
        b"a", b"2", 1, 2, 2
    )
    assert await store.get(b"a", revision=3, caller=Caller(0), timeout=1) is None
    assert (await store.range(revision=1, caller=Caller(0), timeout=1)).items == (
        Item(b"a", b"1", 1, 1, 1),
    )
    assert node.stale == [True] * 3, "the past is the same on all nodes"
    found = await store.history(b"a", caller=Caller(0), timeout=1)
    assert [(each.revision, each.value, each.uid) for each in found.events] == [
        (3, None, 7),
        (2, b"2", 6),
        (1, b"1", 5),
    ]
    with pytest.raises(errors.Refused, match="revision 4 does not exist yet: the newest is 3"):
        await store.get(b"a", revision=4, caller=Caller(0), timeout=1)
    assert node.stale[-1] is False, "another node may have it"
    await store.change(Trim(2), caller=Caller(0), timeout=1)
    with pytest.raises(errors.Trimmed, match="before revision 2") as raised:
        await store.get(b"a", revision=1, caller=Caller(0), timeout=1)
    assert raised.value.first == 2


async def test_a_transaction_runs_the_branch_that_its_comparison_selects(store: Store) -> None:
    absent = Compare(b"a", "created", "=", 0)
    txn = Txn((absent,), (Put(b"a", b"1"), Get(b"a")), (Get(b"a"), Delete(b"a"), Get(b"a")))
    item = Item(b"a", b"1", 1, 1, 1)
    done = Outcome(1, (), (Done(), Done((item,))))
    assert await store.txn(txn, caller=Caller(0), timeout=1) == done
    failed = Outcome(2, (0,), (Done((item,)), Done(deleted=1), Done()))
    assert await store.txn(txn, caller=Caller(0), timeout=1) == failed


async def test_a_failed_call_raises_an_exception_with_its_reason(
    store: Store, node: FakeNode
) -> None:
    with pytest.raises(errors.Invalid, match="1 to 4096 bytes"):
        await store.put(b"", b"", caller=Caller(0), timeout=1)
    node.failure = errors.Busy("later")
    with pytest.raises(errors.Busy, match="later"):
        await store.put(b"a", b"", caller=Caller(0), timeout=1)
    with pytest.raises(errors.Busy, match="later"):
        await store.get(b"a", caller=Caller(0), timeout=1)


@pytest.mark.parametrize(
    "operation",
    [
        Put(b"raftd/jobs/backup", b"1"),
        Delete(b"raftd/x"),
        DeletePrefix(b"raftd/jobs/"),
        DeletePrefix(b"raf"),
        DeletePrefix(b""),
        Txn((), (), (Txn((), (Put(b"raftd/", b""),)),)),
    ],
)
async def test_only_administrators_change_keys_of_raftd(
    store: Store, operation: Put | Delete | DeletePrefix | Txn
) -> None:
    txn = Txn((), (Put(b"a", b"1"), operation))
    with pytest.raises(errors.NotPermitted, match="only root may write"):
        await store.txn(txn, caller=Caller(SOMEBODY), timeout=1)
    if isinstance(operation, Put):
        with pytest.raises(errors.NotPermitted):
            await store.put(operation.key, operation.value, caller=Caller(SOMEBODY), timeout=1)
    if isinstance(operation, Delete):
        with pytest.raises(errors.NotPermitted):
            await store.delete(operation.key, caller=Caller(SOMEBODY), timeout=1)
    assert await store.get(b"a", caller=Caller(0), timeout=1) is None
    assert (await store.txn(Txn((), (operation,)), caller=Caller(0), timeout=1)).succeeded


async def test_everybody_changes_other_keys_and_reads_all(store: Store) -> None:
    txn = Txn((), (Put(b"raft", b"1"), DeletePrefix(b"raftd0"), Get(b"raftd/x")))
    assert (await store.txn(txn, caller=Caller(SOMEBODY), timeout=1)).succeeded
    assert await store.get(b"raftd/x", caller=Caller(0), timeout=1) is None

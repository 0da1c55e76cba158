"""A deletion of as many keys as a revision can number."""

from contextlib import closing

import pytest

from raftd.errors import Code
from raftd.state_machine.kv.commands import (
    MAX_WIDE_CHANGES,
    Assign,
    LeaseGrant,
    Put,
    Remove,
    Select,
    WideTransaction,
    encode,
)
from raftd.state_machine.kv.locks import key_of
from raftd.state_machine.kv.queries import Following
from raftd.state_machine.sqlite import SqliteState
from raftd.state_machine.state_machine import Committed
from tests.raftd.state_machine.kv.intervals import ALL, ask, change, do
from tests.raftd.state_machine.kv.store import run


@pytest.fixture
def store(tmp_path):
    with closing(SqliteState(tmp_path, durable=False)) as state:
        yield state


@pytest.mark.long
def test_a_wide_deletion_is_atomic_and_guarded_up_to_its_last_key(store):
    def wide(*steps):
        return change(store, WideTransaction((), steps))

    run(store, *(Put(b"%05d" % n, b"") for n in range(MAX_WIDE_CHANGES - 1)))
    lock = key_of(b"lock", 999)
    for command in (LeaseGrant(60_000, 999), Put(lock, b"", 999)):
        store.apply([Committed(store.last_applied + 1, 1, 0, encode(command))])
    assert wide(Remove(*ALL)) == Code.NOT_PERMITTED
    assert do(store, Remove(*ALL)) == Code.TOO_MANY_KEYS, "the result of the released command"

    run(store, Put(b"a", b""), Put(b"b", b""))
    assert wide(Remove(b"0", b"c")) == Code.TOO_MANY_KEYS
    assert wide(Remove(b"0", b"b"), Assign(b"x", b"")) == Code.TOO_MANY_KEYS
    removed, left = wide(Remove(b"0", b"b"), Select(*ALL)).results
    assert (removed.count, [each.key for each in left.items]) == (MAX_WIDE_CHANGES, [b"b", lock])
    assert ask(store, Select(*ALL, revision=removed.revision - 1, count_only=True)).count == 65_537
    followed = ask(store, Following(b"", True, removed.revision - 1))
    events = [*followed.events, *(followed.rest or ())]
    assert [each.revision for each in events] == [removed.revision] * MAX_WIDE_CHANGES

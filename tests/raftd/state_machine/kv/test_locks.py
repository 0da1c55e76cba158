"""Who holds a lock, who waits for it, and which keys are no claims."""

from contextlib import closing

import pytest

from raftd.errors import Code
from raftd.state_machine.kv import locks
from raftd.state_machine.kv.changes import CommandRefused
from raftd.state_machine.kv.commands import Delete, LeaseGrant, Put
from raftd.state_machine.kv.queries import Locks, Queue
from raftd.state_machine.sqlite import SqliteState
from tests.raftd.state_machine.kv.intervals import ask
from tests.raftd.state_machine.kv.store import NOON_MS, run


@pytest.fixture
def store(tmp_path):
    with closing(SqliteState(tmp_path, durable=False)) as state:
        run(state, *(LeaseGrant(60_000, lease) for lease in (10, 11, 12)))
        yield state


def claim(store, lock, lease, holders=1):
    """Queue for the lock, and return the token."""
    (result,) = run(store, Put(locks.key_of(lock, lease), locks.value_of(b"pid", holders), lease))
    return result.revision


@pytest.mark.parametrize("holders", [1, 2])
def test_the_oldest_claims_hold_a_lock(store, holders):
    run(store, Put(b"lock/a", b"no lease"), Put(b"lock/key", b"another name", 10))
    tokens = {lease: claim(store, b"lock", lease, holders) for lease in (12, 11)}
    claim(store, b"lock/inner", 10)
    queue = [(token, lease, holders) for lease, token in tokens.items()]
    assert list(ask(store, Queue(b"lock")).claims) == queue
    claims = ask(store, Locks(b"lock")).claims
    assert [(each.token, each.before, each.process) for each in claims] == [
        (tokens[12], 0, b"pid"),
        (tokens[11], 2 - holders, b"pid"),
    ]
    found = locks.Holders(store._writer.cursor())
    assert found.token(b"lock", tokens[11]) == tokens[11 if holders == 2 else 12]
    assert found.token(b"free", tokens[11]) == 0


def test_locks_are_listed_by_name_below_a_name_or_all_together(store):
    names = [b"a", b"a/b", b"ab"]
    for name in (*names, b""):
        claim(store, name, 10)
    for query, expected in ((Locks(), names), (Locks(b"a"), [b"a"]), (Locks(b"a", True), [b"a/b"])):
        claims = ask(store, query).claims
        assert [(each.lock, each.before) for each in claims] == [(name, 0) for name in expected]


def test_a_holder_has_held_the_lock_since_its_predecessor_left(store):
    _, _, waiter = [claim(store, b"lock", lease) for lease in (10, 11, 12)]
    (released,) = run(store, Delete(b"lock/a"))
    since = [each.since_ms - NOON_MS for each in ask(store, Locks(b"lock")).claims]
    assert since == [released.revision, waiter]
    run(store, Delete(b"lock/c"))
    assert ask(store, Locks(b"lock")).claims[0].since_ms == NOON_MS + released.revision


def test_only_a_valid_number_after_a_zero_byte_allows_several_holders(store):
    for value, holders in (
        (b"pid\x001000", 1000),
        (b"pid\x001001", 1),
        (b"pid\x000", 1),
        (b"pid\x00x", 1),
        (b"pid\x0000020", 1),
        (b"12", 1),
    ):
        run(store, Put(b"lock/a", value, 10))
        assert ask(store, Queue(b"lock")).claims[0][2] == holders, value
        assert ask(store, Locks(b"lock")).claims[0].process == (b"pid" if holders > 1 else value)


def test_a_comparison_reads_up_to_its_limits_for_one_lock_and_for_all(store, monkeypatch):
    monkeypatch.setattr(locks, "MAX_CHANGES", 2)
    run(store, *(Put(key, b"") for key in (b"a/1", b"a/2", b"b/1", b"c/1", b"d/1", b"d/2", b"d/3")))
    holders = locks.Holders(store._writer.cursor(), 3)
    assert [holders.token(lock, 1) for lock in (b"a", b"a", b"b")] == [0, 0, 0]
    for lock, code in ((b"c", Code.READS_TOO_MUCH), (b"d", Code.TOO_MANY_KEYS)):
        with pytest.raises(CommandRefused) as raised:
            holders.token(lock, 1)
        assert raised.value.code == code

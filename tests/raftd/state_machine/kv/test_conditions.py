"""A conditional command changes the store if its condition is true, and otherwise does not."""

from __future__ import annotations

from contextlib import closing

import pytest

from raftd.errors import EXPIRED
from raftd.state_machine import features
from raftd.state_machine.kv import commands, locks
from raftd.state_machine.kv.commands import (
    Assign,
    Compare,
    Condition,
    Declined,
    Delete,
    Get,
    LeaseClose,
    LeaseExpire,
    LeaseGrant,
    LeaseRevoke,
    OnBehalfOfClient,
    Put,
    SessionGrant,
    Transaction,
    Txn,
)
from raftd.state_machine.kv.writers import NO_USER, ROOT
from raftd.state_machine.sqlite import SqliteState
from raftd.state_machine.state_machine import Committed
from tests.raftd.state_machine.kv.store import NOON_MS, TERM, ask, leases

TTL_MS = 15_000
LEASE = 77
USER = 1000
OPERANDS = {
    "value": (b"l", b"m", b"mm"),
    "version": (1, 2, 3),
    "created": (2, 3, 4),
    "modified": (3, 4, 5),
    "lease": (LEASE - 1, LEASE, LEASE + 1),
}
"""For the key of `put_compared_key`: an operand below its actual value, that value, and one above.
No two subjects have the same value, so a comparison of the wrong subject is noticed."""
TRUTH = {
    "=": [False, True, False],
    "!=": [True, False, True],
    "<": [False, False, True],
    ">": [True, False, False],
}
"""The result of each sign for those three operands."""


@pytest.fixture
def store(tmp_path):
    with closing(SqliteState(tmp_path)) as opened:
        yield opened


def apply(store, command, uid=ROOT):
    """Apply one command at the newest feature level, and return its result."""
    index = store.last_applied + 1
    body = commands.encode(command)
    entry = Committed(index, TERM, NOON_MS + index, body, uid, "n1", features.SUPPORTED)
    (result,) = store.apply([entry])
    return commands.decode_result(result)


def as_user(store, command):
    return apply(store, OnBehalfOfClient(command, ROOT), USER)


def as_client(store, client, command):
    """Apply the command for a remote client that may write only the keys below app/."""
    return apply(store, OnBehalfOfClient(command, ROOT, client, (b"app/",)), NO_USER)


def value_of(store, key):
    items = ask(store, Get(key)).items
    return items[0].value if items else None


def put_compared_key(store):
    apply(store, LeaseGrant(TTL_MS, LEASE))
    apply(store, Put(b"other", b"z"))
    apply(store, Put(b"key", b"first"))
    apply(store, Put(b"key", b"m", LEASE))


def writes_if(store, comparison):
    """Return whether a put with this `Compare` or `Condition` takes effect."""
    value = b"%d" % store.last_applied
    if isinstance(comparison, Compare):
        apply(store, Txn((comparison,), (Put(b"target", value),)))
    else:
        transaction = Transaction((comparison,), (Assign(b"target", value),))
        apply(store, OnBehalfOfClient(transaction, ROOT))
    return value_of(store, b"target") == value


def native_comparison(key, subject, sign, operand):
    return Compare(key, subject, sign, operand)


def etcd_comparison(key, subject, sign, operand):
    return Condition(key, b"", subject, sign, operand)


both_kinds = pytest.mark.parametrize(
    "compare", [native_comparison, etcd_comparison], ids=["native", "etcd"]
)


@both_kinds
def test_each_subject_is_compared_with_each_sign(store, compare):
    put_compared_key(store)
    for subject, operands in OPERANDS.items():
        for sign, expected in TRUTH.items():
            comparisons = [compare(b"key", subject, sign, operand) for operand in operands]
            results = [writes_if(store, comparison) for comparison in comparisons]
            assert results == expected, (subject, sign)


@both_kinds
def test_the_numbers_of_a_missing_key_are_zero(store, compare):
    for subject in ("version", "created", "modified", "lease"):
        assert writes_if(store, compare(b"missing", subject, "=", 0))
        assert writes_if(store, compare(b"missing", subject, "<", 1))
        assert not writes_if(store, compare(b"missing", subject, "=", 1))


@both_kinds
def test_every_comparison_with_the_value_of_a_missing_key_is_false(store, compare):
    for sign in TRUTH:
        for operand in (b"", b"m"):
            assert not writes_if(store, compare(b"missing", "value", sign, operand))


def test_a_comparison_of_an_interval_must_be_true_for_all_its_keys(store):
    apply(store, Put(b"a1", b"same"))
    apply(store, Put(b"a2", b"same"))
    apply(store, Put(b"a3", b"different"))
    assert writes_if(store, Condition(b"a1", b"a3", "value", "=", b"same"))
    assert not writes_if(store, Condition(b"a1", b"a4", "value", "=", b"same"))


def test_only_the_fencing_token_of_the_current_holder_passes_the_comparison(store):
    tokens = []
    for lease in (LEASE, LEASE + 1):
        apply(store, LeaseGrant(TTL_MS, lease))
        claim = apply(store, Put(locks.key_of(b"lock", lease), b"", lease))
        tokens.append(claim.revision)
    first_holds, second_holds = (Compare(b"lock", "held", "=", token) for token in tokens)
    assert writes_if(store, first_holds)
    assert not writes_if(store, second_holds)
    apply(store, LeaseRevoke((LEASE,)))
    assert not writes_if(store, first_holds)
    assert writes_if(store, second_holds)


def test_an_expiry_closes_only_direct_leases_that_are_still_open(store):
    still_open = apply(store, SessionGrant(TTL_MS)).revision
    closed = apply(store, SessionGrant(TTL_MS)).revision
    not_direct = apply(store, LeaseGrant(TTL_MS)).revision
    apply(store, LeaseClose(closed, "moved"))
    apply(store, LeaseExpire((still_open, closed, not_direct)))
    reasons = {lease.id: lease.closed for lease in leases(store).values()}
    assert reasons == {still_open: EXPIRED, closed: "moved", not_direct: ""}


def test_another_user_cannot_use_close_or_revoke_a_lease_of_root(store):
    apply(store, LeaseGrant(TTL_MS, LEASE))
    before = leases(store)
    for command in (Put(b"key", b"", LEASE), LeaseClose(LEASE, "why"), LeaseRevoke((LEASE,))):
        assert isinstance(as_user(store, command), Declined)
    assert leases(store) == before
    assert value_of(store, b"key") is None


def test_another_user_cannot_change_or_delete_the_key_of_a_lock_of_root(store):
    key = locks.key_of(b"lock", LEASE)
    apply(store, LeaseGrant(TTL_MS, LEASE))
    apply(store, Put(key, b"of root", LEASE))
    for command in (Put(key, b"of the user"), Delete(key)):
        assert isinstance(as_user(store, command), Declined)
    assert value_of(store, key) == b"of root"


def test_an_older_key_cannot_become_a_claim_ahead_of_the_holder(store):
    key = locks.key_of(b"lock", LEASE)
    as_user(store, Put(key, b"no claim"))
    as_user(store, LeaseGrant(TTL_MS, LEASE))
    assert isinstance(as_user(store, Put(key, b"claim", LEASE)), Declined)
    assert value_of(store, key) == b"no claim"


def test_a_limited_client_cannot_use_close_or_revoke_the_lease_of_another_client(store):
    as_client(store, "owner", LeaseGrant(TTL_MS, LEASE))
    before = leases(store)
    for command in (Put(b"app/key", b"", LEASE), LeaseClose(LEASE, "why"), LeaseRevoke((LEASE,))):
        assert isinstance(as_client(store, "other", command), Declined)
    assert leases(store) == before
    assert value_of(store, b"app/key") is None


def test_a_limited_client_cannot_delete_a_foreign_key_by_revoking_its_own_lease(store):
    as_client(store, "owner", LeaseGrant(TTL_MS, LEASE))
    apply(store, Put(b"foreign", b"of root", LEASE))
    assert isinstance(as_client(store, "owner", LeaseRevoke((LEASE,))), Declined)
    assert value_of(store, b"foreign") == b"of root"

"""Leases: which keys an expiry deletes, and what is refused. test_model.py has the usual cases."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from raftd.state_machine import database
from raftd.state_machine.kv import commands
from raftd.state_machine.kv.commands import (
    MAX_CHANGES,
    MAX_LEASE_KEYS,
    Changed,
    Compare,
    Decided,
    Delete,
    Invalid,
    LeaseAge,
    LeaseClose,
    LeaseEnd,
    LeaseGrant,
    LeaseRevoke,
    Put,
    Range,
    Refused,
    Txn,
)
from raftd.state_machine.kv.leases import FOUNDING, FOUNDING_CLOSED, reset_all
from raftd.state_machine.kv.queries import History, Lease
from raftd.state_machine.sqlite import SqliteState
from tests.raftd.state_machine.kv.store import TERM, ask, history, leases, run

TTL_MS = 15_000
FIRST = 10**9
"""Where the new cluster begins, in tests of one that is made from older data."""


@pytest.fixture
def store(tmp_path: Path) -> Iterator[SqliteState]:
    opened = SqliteState(tmp_path)
    yield opened
    opened.close()


def grant(store: SqliteState) -> int:
    (result,) = run(store, LeaseGrant(TTL_MS))
    assert isinstance(result, Changed)
    return result.revision


def end(store: SqliteState, *ids: int, term: int = TERM) -> commands.Result:
    granted = leases(store)
    (result,) = run(store, LeaseEnd(term, tuple((id_, granted[id_].granted) for id_ in ids)))
    return result


def keys(store: SqliteState) -> list[bytes]:
    return [item.key for item in ask(store, Range(b"")).items]


def fill(store: SqliteState, lease: int, count: int) -> None:
    """Put new keys with the lease."""
    first = store.last_applied
    results = run(store, *(Put(b"%d" % (first + n), b"", lease) for n in range(count)))
    assert all(isinstance(result, Changed) for result in results)


def test_the_revision_of_a_grant_is_the_id_unless_another_is_chosen(store: SqliteState) -> None:
    assert run(store, LeaseGrant(TTL_MS), LeaseGrant(TTL_MS, 77)) == [
        Changed(1, existed=False),
        Changed(2, existed=False),
    ]
    expected = {
        id_: Lease(id_, granted, TTL_MS, 0, "", "n1", 1000) for id_, granted in [(1, 1), (77, 2)]
    }
    assert leases(store) == expected
    assert leases(store, (78, 77, 77)) == {77: expected[77]}


def test_the_expiry_of_a_lease_deletes_its_keys_at_one_revision(store: SqliteState) -> None:
    lease, other = grant(store), grant(store)
    run(
        store,
        *[Put(key, b"", lease) for key in (b"a", b"b", b"moved", b"free", b"deleted")],
        Put(b"moved", b"", other),
        Put(b"free", b""),
        Delete(b"deleted"),
        Put(b"new", b"", other),
        Put(b"new", b"", lease),
    )
    assert end(store, lease) == Changed(store.last_applied, existed=True)
    assert keys(store) == [b"free", b"moved"]
    events = history(store, History(b"", prefix=True, limit=3)).events
    assert {event.key for event in events} == {b"a", b"b", b"new"}
    for event in events:
        assert (event.revision, event.value, event.lease) == (store.last_applied, None, lease)
        assert (event.uid, event.node) == (1000, "n1")


def test_the_history_distinguishes_a_deletion_from_an_expiry(store: SqliteState) -> None:
    run(store, Put(b"a", b"", grant(store)), Delete(b"a"))
    assert history(store, History(b"a")).events[0].lease == 0


def test_an_expiry_or_age_from_another_term_has_no_effect(store: SqliteState) -> None:
    """The leader of the entry's term tracks the time of each lease independently."""
    lease = grant(store)
    run(store, Put(b"a", b"", lease))
    for term in (TERM - 1, TERM + 1):
        assert end(store, lease, term=term) == Changed(store.last_applied, existed=False)
        run(store, LeaseAge(term, ((lease, lease, 7),)))
    assert keys(store) == [b"a"]
    assert leases(store)[lease].age_ms == 0


def test_an_expiry_or_age_does_not_affect_a_later_lease_with_the_same_id(
    store: SqliteState,
) -> None:
    run(store, LeaseGrant(TTL_MS, 77), LeaseRevoke((77,)), LeaseGrant(TTL_MS, 77))
    assert run(store, LeaseEnd(TERM, ((77, 1),)), LeaseAge(TERM, ((77, 1, 7),))) == [
        Changed(4, existed=False),
        Changed(5, existed=False),
    ]
    assert leases(store) == {77: Lease(77, 3, TTL_MS, 0, "", "n1", 1000)}


@pytest.mark.parametrize("closed", [False, True])
def test_a_key_cannot_be_put_with_a_lease_that_is_gone_or_closed(
    store: SqliteState, closed: bool
) -> None:
    lease = grant(store)
    run(
        store,
        Put(b"a", b"old", lease),
        LeaseClose(lease, "not now") if closed else LeaseRevoke((lease,)),
    )
    before = ask(store, Range(b"")).items
    put = Put(b"a", b"new", lease)
    for command in (put, Txn((), (put,)), Txn((), (Put(b"b", b""), Delete(b"c"), put))):
        (result,) = run(store, command)
        assert isinstance(result, Refused)
        assert ("not now" if closed else f"no lease {lease}") in result.reason
    assert ask(store, Range(b"")).items == before


def test_a_transaction_compares_the_lease_of_a_key(store: SqliteState) -> None:
    lease = grant(store)
    run(store, Put(b"a", b"", lease))
    for key, operand, failed in ((b"a", lease, ()), (b"a", 0, (0,)), (b"b", 0, ())):
        (result,) = run(store, Txn((Compare(key, "lease", "=", operand),), ()))
        assert isinstance(result, Decided)
        assert result.failed == (failed,)


@pytest.mark.long
def test_a_lease_has_a_limited_number_of_keys(store: SqliteState) -> None:
    lease = grant(store)
    fill(store, lease, MAX_LEASE_KEYS)
    one = keys(store)[0]
    too_many, again = run(store, Put(b"x", b"", lease), Put(one, b"again", lease))
    assert isinstance(too_many, Refused)
    assert again == Changed(store.last_applied, existed=True)
    run(store, Delete(one))
    assert run(store, Put(b"x", b"", lease)) == [Changed(store.last_applied, existed=False)]
    assert end(store, lease) == Changed(store.last_applied, existed=True)
    assert keys(store) == []


@pytest.mark.long
def test_leases_with_too_many_keys_for_one_entry_expire_with_the_next(store: SqliteState) -> None:
    ids = [grant(store) for _ in range(3)]
    for lease in ids:
        fill(store, lease, MAX_CHANGES // 2)
    end(store, *ids)
    assert [*leases(store)] == ids[2:]
    assert {item.lease for item in ask(store, Range(b"")).items} == {ids[2]}
    end(store, ids[2])
    assert (keys(store), leases(store)) == ([], {})


@pytest.mark.parametrize("number", [-1, 2**63, 2**64 - 1])
def test_a_number_that_sqlite_cannot_store_makes_a_command_invalid(
    store: SqliteState, number: int
) -> None:
    for command in (
        Put(b"a", b"", number),
        Txn((), (Put(b"a", b"", number),)),
        LeaseGrant(number),
        LeaseGrant(TTL_MS, number),
        LeaseRevoke((number,)),
        LeaseEnd(TERM, ((number, 1),)),
        LeaseAge(TERM, ((1, 1, number),)),
        LeaseClose(number, "why"),
    ):
        (result,) = run(store, command)
        assert isinstance(result, Invalid)


def begin(store: SqliteState, path: Path) -> SqliteState:
    """The state of a new cluster that is made from what is in the store."""
    store.snapshot(path / "snapshot")
    database.begin_at(path / "snapshot", FIRST, reset_all)
    made = SqliteState(path / "new")
    made.restore(path / "snapshot")
    return made


def test_a_restored_cluster_has_none_of_the_earlier_leases(
    store: SqliteState, tmp_path: Path
) -> None:
    """Each ends at its own revision, as a revision has no room for the keys of all."""
    ids = [grant(store) for _ in range(3)]
    for lease in ids:
        fill(store, lease, 2)
    run(store, Put(b"free", b""))
    made = begin(store, tmp_path)
    assert keys(made) == [b"free"]
    assert [*leases(made)] == [FOUNDING]
    events = history(made, History(b"", prefix=True)).events
    ends = [(event.revision, event.lease) for event in events if event.value is None]
    assert ends == [(FIRST - 3 + n, lease) for n, lease in enumerate(ids) for _ in range(2)][::-1]
    made.close()


def test_a_restored_cluster_keeps_only_leases_that_are_expiry_dates(store, tmp_path):
    hour_ms = 3_600_000
    cases = {
        1: (hour_ms, [b"kept", b"kept/2"]),
        2: (600_000, [b"short"]),
        3: (hour_ms, [b"aged"]),
        4: (hour_ms, [b"closed"]),
        5: (hour_ms, [b"lock/5", b"beside a lock"]),
        6: (hour_ms, [b"raftd/holds/a", b"beside a hold"]),
        7: (hour_ms, []),
    }
    for lease, (ttl_ms, names) in cases.items():
        run(store, LeaseGrant(ttl_ms, lease), *(Put(name, b"", lease) for name in names))
    aged = (3, leases(store)[3].granted, hour_ms - 600_000)
    run(store, LeaseAge(TERM, (aged,)), LeaseClose(4, "why"))
    made = begin(store, tmp_path)
    assert keys(made) == [b"kept", b"kept/2"]
    assert leases(made).keys() == {FOUNDING, 1}
    assert end(made, 1).existed
    assert keys(made) == []
    made.close()


def test_a_restored_cluster_grants_no_lease_until_its_founding_lease_expires(
    store: SqliteState, tmp_path: Path
) -> None:
    made = begin(store, tmp_path)
    refused, revoked, again = run(
        made, LeaseGrant(TTL_MS), LeaseRevoke((FOUNDING,)), LeaseGrant(TTL_MS, 77)
    )
    assert isinstance(refused, Refused)
    assert "older data" in refused.reason
    assert revoked == Changed(FIRST + 1, existed=False)
    assert isinstance(again, Refused)
    run(made, Put(b"a", b""))
    assert end(made, FOUNDING) == Changed(FIRST + 4, existed=True)
    assert keys(made) == [b"a"]
    assert grant(made) == FIRST + 5
    made.close()


def test_a_cluster_that_is_restored_twice_starts_with_one_lease(
    store: SqliteState, tmp_path: Path
) -> None:
    made = begin(store, tmp_path)
    (tmp_path / "again").mkdir()
    made.snapshot(tmp_path / "again" / "snapshot")
    database.begin_at(tmp_path / "again" / "snapshot", 2 * FIRST, reset_all)
    made.restore(tmp_path / "again" / "snapshot")
    first = Lease(FOUNDING, 2 * FIRST - 1, 60_000, 0, FOUNDING_CLOSED, "", 0)
    assert leases(made) == {FOUNDING: first}
    made.close()


def test_clients_cannot_close_or_revoke_the_founding_lease(
    store: SqliteState, tmp_path: Path
) -> None:
    """It is closed, so the leader accepts no keep-alive for it."""
    made = begin(store, tmp_path)
    closed, revoked = run(made, LeaseClose(FOUNDING, "no"), LeaseRevoke((FOUNDING,)))
    assert closed == Changed(FIRST, existed=False)
    assert revoked == Changed(FIRST + 1, existed=False)
    assert leases(made)[FOUNDING].closed == FOUNDING_CLOSED
    made.close()

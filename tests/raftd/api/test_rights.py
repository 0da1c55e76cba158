"""A limited remote client stays within its prefixes and its own leases."""

from functools import partial
from itertools import combinations, product

import pytest

from raftd.api.base.access import Caller
from raftd.api.base.rights import Rights, covers
from raftd.errors import CallFailed, Code
from raftd.state_machine.kv.commands import (
    Assign,
    Condition,
    LeaseClose,
    LeaseRevoke,
    Remove,
    Select,
    Transaction,
)
from raftd.state_machine.kv.writers import IMPORTED
from tests.raftd.api.callers import MEMBER, REMOTE, ROOT, code_of, serving, take


def client(name, rights):
    return {"caller": Caller.remote(name, rights=rights), "timeout": 5}


RIGHTS = Rights(read=(b"r/", b"w/"), write=(b"w/",))
APP = client("app", RIGHTS)


@pytest.fixture
async def api(autojump_clock, tmp_path):
    async with serving(tmp_path) as (made, _):
        yield made


async def denied(call, *arguments, who=APP, **options):
    with pytest.raises(CallFailed) as raised:
        await call(*arguments, **options, **who)
    return raised.value.code in {Code.NOT_PERMITTED, Code.NOT_OWNER}


def words(letters, longest):
    return [bytes(each) for n in range(longest + 1) for each in product(letters, repeat=n)]


def test_an_interval_is_covered_if_all_its_keys_are():
    short, keys = words(b"ab\xff", 2), words(b"\0abc\xff", 3)
    for key, end in product(short, [*short, b"c", b"\0"]):
        inside = [key, *(each for each in keys if key <= each and (each < end or end == b"\0"))]
        for prefixes in combinations(sorted(short), 2):
            assert covers(prefixes, key, end) == all(each.startswith(prefixes) for each in inside)


async def test_a_transaction_is_denied_if_any_part_exceeds_the_clients_rights(api):
    transact, write = api.intervals.transact, Assign(b"w/k", b"")
    for part in (
        Assign(b"r/k", b""),
        Remove(b"r/k"),
        Remove(b"w/", b"w1"),
        Select(b"secret"),
        Select(b"r/", b"w0", count_only=True),
        Select(b"w/", b"\0"),
        Transaction((Condition(b"secret", b"", "value", "=", b"guess"),), ()),
        Transaction((Condition(b"w/", b"x", "version", ">", 0),), ()),
    ):
        assert await denied(transact, Transaction((), (part,)))
        assert await denied(transact, Transaction((), (write,), (Transaction((), (), (part,)),)))
    assert await api.store.get(b"w/k", **ROOT) is None
    parts = Remove(b"w/", b"w0", previous=True), write, Select(b"r/", b"r0")
    txn = Transaction((Condition(b"r/", b"r0", "version", "=", 0),), parts)
    assert (await transact(txn, **APP)).succeeded


async def test_single_calls_watches_and_compactions_are_limited_to_the_clients_rights(api):
    store = api.intervals
    revision = (await store.put(b"w/k", b"", **APP)).revision
    assert await denied(store.put, b"r/k", b"")
    assert await denied(store.select, Select(b"w"), stale=True)
    assert await denied(api.store.range, b"w")
    watch = partial(store.watch, after=0, previous=True, caller=APP["caller"])
    assert await denied(watch, b"w/", b"x", who={})
    with watch(b"w/", b"w0") as allowed:
        assert (await allowed.next()).revision == revision
    assert await denied(store.compact, revision, who=client("wide", Rights((b"",), (b"",))))
    await store.compact(revision, **REMOTE)


async def test_a_limited_client_can_use_only_its_own_leases(api):
    own, key = await take(api, APP, b"w/lock")
    for other in (ROOT, MEMBER, REMOTE, client("twin", RIGHTS)):
        lease, _ = await take(api, other, b"w/lock")
        assert await denied(api.intervals.put, b"w/k", b"", lease)
        assert await denied(api.intervals.transact, Transaction((), (Assign(b"w/k", b"", lease),)))
        assert await denied(api.leases.keep_alive, lease)
        assert await denied(api.leases.revoke, lease)
        assert await denied(api.remote_leases.time_to_live, lease, keys=False)
        # The id may have got another owner after the node has looked.
        assert await denied(api.store.change, LeaseRevoke((lease,)))
        assert await denied(api.store.change, LeaseClose(lease, "why"))
    assert await api.remote_leases.ids(**APP) == [own]
    assert (await api.remote_leases.time_to_live(own, keys=True, **APP)).keys == (key,)
    assert await api.leases.keep_alive(own, **APP)
    assert await api.leases.revoke(own, **APP)


async def test_revoking_or_listing_a_lease_requires_the_rights_to_its_keys(api):
    lease, _ = await take(api, APP, b"w/lock")
    await api.store.put(b"r/k", b"", lease, **REMOTE)
    assert await denied(api.leases.revoke, lease)
    assert len((await api.remote_leases.time_to_live(lease, keys=True, **APP)).keys) == 2
    await api.store.put(b"secret", b"", lease, **REMOTE)
    assert await denied(api.remote_leases.time_to_live, lease, keys=True)
    assert await api.leases.revoke(lease, **REMOTE)


async def test_an_imported_lease_can_be_used_by_any_client_that_may_write(api):
    lease, _ = await take(api, client(IMPORTED, None), b"w/lock")
    await api.leases.keep_alive(lease, **APP)
    await api.intervals.put(b"w/k", b"", lease, **APP)
    assert await denied(api.leases.keep_alive, lease, who=client("reader", Rights((b"w/",))))
    assert await denied(api.leases.revoke, lease, who=client("other", Rights((b"o",), (b"o",))))


async def test_a_client_cannot_change_an_administrators_lock_under_its_own_prefix(api):
    _, key = await take(api, ROOT, b"w/lock")
    for who, part in product((APP, REMOTE), (Remove(key), Remove(b"w/", b"w0"), Assign(key, b""))):
        assert await denied(api.intervals.transact, Transaction((), (part,)), who=who)


async def test_a_client_without_rights_loses_its_leases(api):
    lease, removed = (await api.leases.grant(60_000, **APP)).id, client("app", Rights())
    assert await denied(api.leases.keep_alive, lease, who=removed)
    assert await denied(api.remote_leases.grant, 60_000, who=removed)
    assert await denied(api.remote_leases.ids, who=removed)


async def test_a_node_that_has_not_caught_up_sends_the_client_elsewhere(api):
    who = client("app", Rights(is_current=False))
    assert await code_of(api.intervals.put(b"w/k", b"", **who)) == Code.UNAVAILABLE

"""etcd's operations on a follower: own writes, watches, compaction, guards and leases."""

from contextlib import ExitStack, asynccontextmanager, nullcontext
from itertools import product

import pytest
import trio

from raftd import errors
from raftd.api.api import Api
from raftd.api.kv import trimming
from raftd.api.kv.revisions import WatchUpdate
from raftd.errors import Code
from raftd.state_machine import features
from raftd.state_machine.kv import selecting
from raftd.state_machine.kv.commands import (
    Assign,
    Condition,
    LeaseRevoke,
    Put,
    Remove,
    Select,
    Transaction,
    Txn,
)
from tests.raftd.api.callers import MEMBER, REMOTE, ROOT, code_of, take
from tests.raftd.node.cluster import running, until

ALL = b"\0", b"\0"


@asynccontextmanager
async def following(directory):
    """The Api of a follower, and its node."""
    async with running(directory) as cluster:
        leader = await cluster.leader()
        node = cluster["n2" if leader.node.name == "n1" else "n1"].node
        await until(lambda: node.feature_level >= features.BASELINE)
        yield Api(node, reload=bool), node


async def do(api, *steps):
    return await api.intervals.transact(Transaction((), steps), **REMOTE)


async def select(api, *fields, stale=False, **options):
    return await api.intervals.select(Select(*fields, **options), stale=stale, **REMOTE)


def watching(api, key, end, after, previous=False, **options):
    caller = REMOTE["caller"]
    return api.intervals.watch(key, end, after=after, previous=previous, caller=caller, **options)


async def test_stale_reads_wait_for_the_nodes_own_writes(autojump_clock, tmp_path):
    async with following(tmp_path) as (api, node):
        async with node.core.machine_lock:
            put = await api.intervals.put(b"k", b"v", **REMOTE)
            assert node.applied_index < put.revision == api.intervals.revision
            remote = api.intervals.select(Select(b"k"), stale=True, **REMOTE)
            local = api.store.get(b"k", stale=True, **MEMBER)
            await trio.sleep(0.2)
        assert (await remote).items == (await local,)


async def test_on_a_node_that_stays_behind_only_local_stale_reads_succeed(autojump_clock, tmp_path):
    async with following(tmp_path) as (api, node), node.core.machine_lock:
        await api.intervals.put(b"k", b"v", **REMOTE)
        assert await api.store.get(b"k", stale=True, **MEMBER) is None
        assert await code_of(select(api, b"k", stale=True)) == Code.BUSY
        assert not any(node.reads._behind.values())


async def test_reads_and_bad_requests_stay_out_of_the_log(autojump_clock, tmp_path):
    async with following(tmp_path) as (api, node):
        last = (await api.store.put(b"raftd/x", b"", **ROOT)).revision
        done = await do(api, Select(*ALL), Select(b"raftd/x"))
        assert [(each.count, each.revision) for each in done.results] == [(0, last)] * 2
        assert not (await select(api, b"raftd/x")).items
        assert await code_of(select(api, b"k", revision=2**63 - 1)) == Code.FUTURE_REVISION
        deep = Assign(b"k", b"")
        for _ in range(5000):
            deep = Transaction((), (deep,))
        wrong = Transaction((Condition(b"k", b"", "value", "=", 1),), ())
        for step in Assign(bytes(4097), b""), Assign(b"k", b"", 2**63), deep, wrong:
            assert await code_of(do(api, step)) == Code.INVALID
        hidden = Transaction((), (), (Assign(b"raftd/x", b""),))
        assert await code_of(do(api, hidden)) == Code.NOT_PERMITTED
        assert node.core.state.commit_index == last


async def test_a_request_of_etcds_maximum_size_fits_into_an_entry(autojump_clock, tmp_path):
    value = bytes(1536 << 10)
    async with following(tmp_path) as (api, _):
        done = await do(api, Assign(b"k", value), Select(b"k"))
        assert done.results[1].items[0].value == value
        assert await code_of(do(api, Assign(b"k", bytes(2 << 20)))) == Code.TOO_LARGE


async def test_results_that_cannot_be_read_are_never_a_short_list(
    autojump_clock, tmp_path, monkeypatch
):
    monkeypatch.setattr(selecting, "PLAIN_BYTES", 0)
    monkeypatch.setattr(selecting, "MAX_KEYS", 1)
    async with following(tmp_path) as (api, _):
        reads = Select(b"k"), Select(b"k")
        assert await code_of(do(api, Assign(b"k", b""), *reads)) == Code.OUTCOME_UNKNOWN
        assert await code_of(do(api, Remove(b"x"), *reads)) == Code.READS_TOO_MUCH


async def test_roots_lock_is_guarded(autojump_clock, tmp_path):
    async with following(tmp_path) as (api, _):
        lease, key = await take(api, ROOT)
        for step in (
            Remove(key),
            Remove(*ALL),
            Assign(key, b""),
            Assign(key, b"", keep_lease=True),
            Assign(b"other", b"", lease),
        ):
            assert await code_of(do(api, Assign(b"first", b""), step)) == Code.NOT_PERMITTED
        assert await code_of(api.store.change(LeaseRevoke((lease,)), **REMOTE)) == "not-permitted"
        asked = api.remote_leases.time_to_live(lease, keys=True, **REMOTE)
        assert await code_of(asked) == Code.NOT_OWNER
        assert [item.key for item in (await select(api, *ALL)).items] == [key]


async def test_a_compaction_hides_old_revisions_only_from_etcd_clients(autojump_clock, tmp_path):
    async with following(tmp_path) as (api, _):
        old, new = [(await api.intervals.put(b"k", b"", **REMOTE)).revision for _ in range(2)]
        await api.intervals.compact(new, **REMOTE)
        with watching(api, b"k", b"", new - 2) as watch, pytest.raises(errors.Trimmed) as raised:
            await watch.next()
        with watching(api, b"k", b"", raised.value.first) as watch:
            assert (await watch.next()).revision == new
        assert await code_of(select(api, b"k", revision=old)) == Code.TRIMMED
        assert await api.store.get(b"k", revision=old, **MEMBER)


@pytest.mark.parametrize(("size", "is_waiting"), [*product((1, 600_000), (False, True))])
async def test_each_watcher_gets_its_own_view_of_a_revision(
    autojump_clock, tmp_path, size, is_waiting
):
    got = {}

    async def receive(name, watch):
        got[name] = await watch.next()

    async with following(tmp_path) as (api, _):
        after = (await api.intervals.put(b"a", bytes(size), **REMOTE)).revision
        watches = {
            "local": api.watches.watch(b"", prefix=True, after=after, caller=ROOT["caller"]),
            "all": watching(api, *ALL, after),
            "part": watching(api, b"a", b"z", after),
            "previous": watching(
                api, *ALL, after, True, send_now=lambda new: got.setdefault("previous", new[0])
            ),
        }
        puts = Txn((), (Put(b"z", b""), Put(b"raftd/x", b""), Put(b"a", b"")))
        with ExitStack() as stack, trio.move_on_after(3):
            if not is_waiting:
                await api.store.txn(puts, **ROOT)
            async with trio.open_nursery() as nursery:
                for name, watch in watches.items():
                    nursery.start_soon(receive, name, stack.enter_context(watch))
                    await trio.sleep(0.1)
                if is_waiting:
                    await api.store.txn(puts, **ROOT)
    keys = {name: b" ".join(each.key for each in got[name].events) for name in watches}
    assert keys == {"local": b"z raftd/x a", "all": b"z a", "part": b"a", "previous": b"z a"}
    assert got["previous"].events[1].previous.value == bytes(size)


async def test_progress_is_reported_as_soon_as_it_is_true(autojump_clock, tmp_path):
    async with following(tmp_path) as (api, _), trio.open_nursery() as nursery:
        with watching(api, b"k", b"", api.intervals.revision) as watch:

            async def ask(pause):
                put = await api.intervals.put(b"other", b"", **REMOTE)
                await trio.sleep(pause)
                watch.report_at(put.revision)

            for pause in 0, 0.2:
                nursery.start_soon(ask, pause)
                with trio.fail_after(0.5):
                    assert await watch.next() == WatchUpdate(api.intervals.revision)


async def test_leases_with_chosen_or_random_ids_report_their_remaining_ttl(
    autojump_clock, tmp_path
):
    async with following(tmp_path) as (api, _):
        leases = api.remote_leases
        await take(api, MEMBER)
        drawn = (await leases.grant(9_000_000_000_000, **REMOTE)).id
        assert (drawn >> 52, drawn >> 31 & 1) == (1, 1)
        assert (await leases.grant(30_000, 1, **REMOTE)).id == 1
        assert await code_of(leases.grant(30_000, 1, **REMOTE)) == Code.LEASE_EXISTS
        assert await leases.ids(**REMOTE) == [1, drawn]
        for key in b"b", b"raftd/x", b"a":
            await api.store.put(key, b"", 1, **ROOT)
        await trio.sleep(10)
        found = await leases.time_to_live(1, keys=True, **REMOTE)
        assert (found.ttl_ms, found.keys) == (30_000, (b"a", b"b"))
        assert 19_000 < found.left_ms < 21_500
        await api.leases.keep_alive(1, **REMOTE)
        assert 29_000 < (await leases.time_to_live(1, keys=False, **REMOTE)).left_ms < 30_000
        await api.leases.close(1, "maintenance", **ROOT)
        assert await leases.time_to_live(1, keys=False, **REMOTE) is None


async def test_a_chosen_id_neither_blocks_a_grant_nor_revives_a_session(autojump_clock, tmp_path):
    async with following(tmp_path) as (api, _):
        taken = (await api.intervals.put(b"k", b"", **REMOTE)).revision + 2
        await api.remote_leases.grant(30_000, taken, **REMOTE)
        async with api.leases.session(**ROOT) as session:
            assert session.id == taken + 1
            await api.store.change(LeaseRevoke((session.id,)), **ROOT)
            await api.remote_leases.grant(30_000, session.id, **REMOTE)
            await trio.sleep(0.1)  # the voters read their leases at intervals
            with pytest.raises(errors.LeaseLost):
                await api.leases.keep_before_stopping(), await session.next()


async def test_a_lagging_node_does_not_report_the_ttl_of_an_earlier_lease_with_the_same_id(
    autojump_clock, tmp_path
):
    async with following(tmp_path) as (api, node):
        await api.remote_leases.grant(50_000, 1, **REMOTE)
        await trio.sleep(2)
        async with node.core.machine_lock:
            await api.leases.revoke(1, **REMOTE)
            assert await code_of(api.leases.keep_alive(1, **REMOTE)) == Code.LEASE_LOST
            await api.remote_leases.grant(10_000, 1, **REMOTE)
            assert (await api.leases.keep_alive(1, **REMOTE)).ttl_ms == 10_000


async def values_in_history(api):
    events = (await api.store.history(b"", prefix=True, **ROOT)).events
    return {event.value for event in events if not event.key.startswith(b"raftd/")}


@pytest.mark.parametrize("was_compacted", [False, True])
async def test_only_a_physical_compaction_erases_the_history(
    autojump_clock, tmp_path, was_compacted
):
    async with following(tmp_path) as (api, _):
        await api.intervals.put(b"k", b"secret", **REMOTE)
        await api.store.delete(b"k", **ROOT)
        revision = (await api.intervals.put(b"kept", b"current", **REMOTE)).revision
        await api.intervals.compact(revision if was_compacted else revision - 1, **REMOTE)
        assert b"secret" in await values_in_history(api)
        with pytest.raises(errors.Refused) if was_compacted else nullcontext():
            await api.intervals.compact(revision, physical=True, **REMOTE)
        assert await values_in_history(api) == {b"current"}


async def test_a_trim_erases_the_history_in_steps(autojump_clock, tmp_path, monkeypatch):
    monkeypatch.setattr(trimming, "STEP_EVENTS", 4)
    async with following(tmp_path) as (api, node):
        puts = [await api.store.put(b"k", b"%d" % number, **ROOT) for number in range(20)]
        assert await code_of(trimming.trim(api.store, 1, **MEMBER)) == Code.NOT_PERMITTED
        assert await code_of(trimming.trim(api.store, 10**6, **ROOT)) == Code.FUTURE_REVISION
        await trimming.trim(api.store, puts[17].revision, **ROOT)
        assert await values_in_history(api) == {b"17", b"18", b"19"}
        assert node.applied_index >= puts[-1].revision + 4
        await trimming.trim(api.store, node.applied_index, **ROOT)
        assert await values_in_history(api) == {b"19"}

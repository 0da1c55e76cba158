"""No request ends a node or starves the others. Costs are counted, not timed."""

import itertools
from contextlib import AsyncExitStack

import pytest
import trio

from raftd.api.api import Api
from raftd.api.base.access import Caller
from raftd.api.base.limits import Memory
from raftd.api.leases import lock_queue
from raftd.api.leases.sessions import ServedSession
from raftd.state_machine import pace
from raftd.state_machine.kv.commands import DeletePrefix, Get, Put, Txn
from raftd.state_machine.kv.queries import History, decode_query
from tests.raftd.api.callers import MEMBER, ROOT, code_of, serving
from tests.raftd.node.cluster import Held, running, until


def slow_histories(host, seconds):
    plain = host.offload

    async def offload(function, *args):
        if getattr(function, "__name__", "") == "_answers_of":
            count = sum(isinstance(decode_query(read.query), History) for read in args[0])
            await trio.sleep(seconds * count)
        return await plain(function, *args)

    host.offload = offload


async def test_leases_and_watches_do_not_wait_behind_queries(autojump_clock, tmp_path):
    async with running(tmp_path, 1) as cluster:
        host = await cluster.leader()
        api = Api(host.node, reload=bool)
        slow_histories(host, 100)
        histories = [api.store.history(b"k", **ROOT) for _ in range(16)]
        with trio.fail_after(20):
            lease = (await api.leases.grant(7000, **ROOT)).id
            await api.store.put(b"k", b"", lease, **ROOT)
            await api.leases.keep_alive(lease, **ROOT)
            values = []
            with api.watches.watch(b"k", after=0, caller=Caller(0)) as watch:
                while values != [b"", None]:
                    values += [event.value for event in (await watch.next()).events]
        assert await code_of(histories[-1]) == "busy", "there is a quorum"


async def test_users_take_turns_with_their_queries(autojump_clock, tmp_path):
    async with running(tmp_path, 1) as cluster:
        host = await cluster.leader()
        store = Api(host.node, reload=bool).store
        slow_histories(host, 1)
        for _ in range(100):
            store.history(b"k", **MEMBER)
        with trio.fail_after(2.5):
            assert (await store.range(b"k", **ROOT)).items == ()


async def test_a_bug_in_a_read_fails_only_that_call(autojump_clock, tmp_path, monkeypatch, caplog):
    async with serving(tmp_path) as (api, _):
        with monkeypatch.context() as patch, trio.fail_after(6):
            for name in "get", "range_":
                patch.setattr(f"raftd.state_machine.kv.reading.{name}", lambda *_: 1 / 0)
            assert await code_of(api.store.get(b"k", **ROOT)) == "internal"
            assert await code_of(api.store.range(b"k", **ROOT)) == "internal"
        assert "ZeroDivisionError" in caplog.text
        assert await api.store.get(b"k", **ROOT) is None


async def test_invalid_commands_stay_out_of_the_log(autojump_clock, tmp_path):
    async with serving(tmp_path) as (api, node):
        last = node.log_info().last_index
        for command in (
            Put(bytes(4097), b""),
            Put(b"k", b"", -1),
            Get(b"k"),
            Txn((), (Get(b"k"),) * 1001),
            Txn((), (), (DeletePrefix(b"k", 2**64),)),
        ):
            assert await code_of(api.store.change(command, **ROOT)) == "invalid"
        assert node.log_info().last_index == last


async def test_a_large_revision_is_encoded_and_counted_once(autojump_clock, tmp_path):
    encoded, memory = [], Memory(1000)

    def encode(change):
        encoded.append(len(change.events))
        return bytes(len(change.events))

    async with serving(tmp_path) as (api, _), AsyncExitStack() as stack:
        await api.store.txn(Txn((), tuple(Put(b"app/%d" % n, b"") for n in range(600))), **ROOT)
        parts = []
        for after, key in enumerate((b"a", b"app/", b"app/", b"app/59")):
            watch = api.watches.watch(
                key, prefix=True, after=after % 2, caller=Caller(0), encode=encode
            )
            parts.append(await stack.enter_context(watch).next())
    assert encoded == [600, 11]
    assert all(map(memory.share, parts))
    assert not memory.share(bytes(600))
    for part in parts:
        memory.unshare(part)
    assert memory.free == 1000


@pytest.mark.long
async def test_a_handover_wakes_only_the_front_of_the_queue(autojump_clock, tmp_path, monkeypatch):
    async with serving(tmp_path) as (api, node), AsyncExitStack() as stack:
        sessions = []
        for _ in range(40):
            sessions.append(await stack.enter_async_context(api.leases.session(**ROOT)))
            stack.enter_context(api.locks.queue(b"L", sessions[-1], b"", caller=Caller(0)))
        await until(lambda: all(each.place for each in sessions))
        reads, moves, read, move = [], [], node.read, ServedSession.move
        monkeypatch.setattr(node, "read", lambda *a, **k: reads.append(a) or read(*a, **k))
        monkeypatch.setattr(ServedSession, "move", lambda *a: moves.append(a) or move(*a))
        await api.leases.revoke(sessions[0].id, **ROOT)
        await trio.sleep(1)
        assert [each.place.before for each in sessions[1:]] == list(range(39))
        assert len(moves) == lock_queue.FRONT
        assert len(reads) < 10


async def test_slow_commands_leave_the_event_loop_and_are_applied_once(
    autojump_clock, tmp_path, monkeypatch
):
    """Each look at the clock takes 5 ms, so commands are interrupted in all kinds of places."""
    monkeypatch.setattr(pace, "thread_time", itertools.count(0, 0.005).__next__)
    async with running(tmp_path) as cluster:
        host = await cluster.leader()
        store, in_thread = Api(host.node, reload=bool).store, Held(host, "apply_entries")
        in_thread.release()
        await store.put(b"small", b"", **ROOT)
        assert not in_thread.reached.is_set()
        sizes = range(1, 200, 7)
        puts = [Txn((), tuple(Put(b"k%d" % n, b"") for n in range(size))) for size in sizes]
        last = Txn((), (Get(b"k0"), DeletePrefix(b"k")))
        answers = [store.txn(txn, **ROOT) for txn in (*puts, last)]
        read, deleted = (await answers[-1]).results
        assert (read.items[0].version, deleted.deleted) == (len(sizes), sizes[-1])
        assert in_thread.reached.is_set()
        await trio.sleep(1)
        assert len({each.store.hash_later()() for each in cluster.hosts.values()}) == 1

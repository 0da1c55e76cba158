"""Slow queries do not delay quick ones, and overload does not make all of them fail."""

from contextlib import suppress
from random import Random

import pytest
import trio

from raftd.api.api import Api
from raftd.api.base.access import Caller
from raftd.errors import Busy
from raftd.state_machine.kv.commands import Assign, Condition, Get, Select, Transaction, Txn
from raftd.state_machine.kv.queries import Following, decode_query
from tests.raftd.api.callers import MEMBER, ROOT
from tests.raftd.node.cluster import running, until

PAGE = Select(b"slow/", b"slow0", 1)
SMALL = Select(b"k", b"l")


class Threads:
    """Each batch takes `turn_s`, and ends with its first query about "slow/" after `slow_s`."""

    def __init__(self, host):
        self.turn_s, self.slow_s, self.queries = 0, 1, []
        self.api = Api(host.node, reload=bool)
        self._plain, host.offload = host.offload, self._offload

    async def _offload(self, function, *args):
        if getattr(function, "__name__", "") != "_answers_of":
            return await self._plain(function, *args)
        answers = []
        await trio.sleep(self.turn_s)
        for read in args[0]:
            self.queries.append(decode_query(read.query))
            answers += await self._plain(function, [read])
            if b"slow/" in read.query:
                await trio.sleep(self.slow_s)
                break
        return answers

    def select(self, wanted, **options):
        return self.api.intervals.select(wanted, stale=False, **ROOT | options)


@pytest.fixture
async def threads(autojump_clock, tmp_path):
    """A node with a direct lease, which sends all queries to threads."""
    async with running(tmp_path, 1) as cluster:
        host = await cluster.leader()
        made = Threads(host)
        await until(lambda: host.node.feature_level >= 4)
        async with made.api.leases.session(**ROOT):
            assert host.node.applier.has_sessions
            yield made


async def test_reads_of_exact_keys_do_not_wait_behind_lists(threads):
    api, store, intervals = threads.api, threads.api.store, threads.api.intervals
    lease = (await api.leases.grant(60_000, **ROOT)).id
    revision = (await store.put(b"k", b"v", **ROOT)).revision
    for _ in range(4):
        threads.select(PAGE)
        store.range(b"slow/", **ROOT)
        store.range(b"slow/", revision=revision, **ROOT)
        store.history(b"slow/", **ROOT)
        intervals.transact(Transaction((), (Select(b"k"), Transaction((), (), (PAGE,)))), **ROOT)
        intervals.transact(Transaction((Condition(b"slow/", b"t", "version", "=", 0),), ()), **ROOT)
    exists = (Condition(b"k", b"", "version", ">", 0),)
    with trio.fail_after(0.5):
        assert await store.get(b"k", **ROOT) == await store.get(b"k", revision=revision, **ROOT)
        assert (await intervals.get_several((b"k",), **ROOT)).rows[0]
        for option in {"keys_only": True}, {"count_only": True}, {"revision": revision}:
            assert (await threads.select(Select(b"k", **option))).count == 1
        for count in 1, 100:
            gets = (Select(b"k"),) * count
            assert len((await store.txn(Txn((), (Get(b"k"),) * count), **ROOT)).results) == count
            for steps in gets, (*gets, Assign(b"k", b"w")):
                assert (await intervals.transact(Transaction(exists, steps), **ROOT)).succeeded
        assert await api.remote_leases.time_to_live(lease, keys=False, **ROOT)


async def test_a_get_does_not_wait_behind_a_search_for_a_past_version(threads):
    for _ in range(4):
        threads.select(Select(b"slow/", revision=1))
    with trio.fail_after(0.5):
        assert await threads.api.store.get(b"k", **ROOT) is None


async def test_a_busy_event_loop_does_not_limit_the_rate_of_small_queries(threads):
    """These are the queries of a mutex. With one in each turn, they would take 5 and 10 s."""
    leases = threads.api.leases
    lease = (await leases.grant(60_000, **ROOT)).id
    threads.turn_s = 0.05

    async def contend():
        await leases.keep_alive(lease, **ROOT)
        assert (await threads.select(SMALL)).count == 0

    with trio.fail_after(1):
        async with trio.open_nursery() as nursery:
            for _ in range(200):
                nursery.start_soon(contend)


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(n, marks=pytest.mark.long) for n in range(1, 3))]
)
async def test_users_take_turns_and_each_query_runs_once(threads, seed):
    dice = Random(seed)
    wanted = [Select(dice.choice((b"slow/%d", b"k/%d")) % n, b"z") for n in range(40)]
    answers = [threads.select(each, **MEMBER | {"timeout": 60}) for each in wanted]
    for _ in range(3):
        await trio.sleep(dice.random())
        with trio.fail_after(2.1):
            await threads.select(SMALL)
    for each in answers:
        await each
    assert all(threads.queries.count(each) == 1 for each in wanted)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2))
async def test_four_times_the_capacity_keeps_the_rate(threads, seed):
    threads.slow_s, capacity = 0.1, 20
    dice, steady, successes = Random(seed), trio.current_time() + 5, []

    async def call():
        with suppress(Busy), trio.move_on_after(2):
            await threads.select(PAGE, timeout=2)
            successes.append(trio.current_time())

    async with trio.open_nursery() as nursery:
        while trio.current_time() < steady + 5:
            nursery.start_soon(call)
            await trio.sleep(dice.expovariate(4 * capacity))
    assert sum(steady < each < steady + 5 for each in successes) > 0.7 * capacity * 5


async def test_the_history_is_not_searched_for_watchers_that_have_left(threads):
    await threads.api.store.put(b"slow/9", b"v", **ROOT)
    seen = []

    async def watch(key, seconds):
        watching = threads.api.watches.watch(key, after=1, caller=Caller(0))
        with trio.move_on_after(seconds), watching:
            seen.extend((await watching.next()).events)

    async with trio.open_nursery() as nursery:
        for number in range(10):
            nursery.start_soon(watch, b"slow/%d" % number, 0.5)
        nursery.start_soon(watch, b"slow/9", 20)
    await trio.sleep(10)
    assert [each.value for each in seen] == [b"v"]
    assert sum(isinstance(each, Following) for each in threads.queries) <= 2

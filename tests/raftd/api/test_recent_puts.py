"""While sessions exist, unwatched puts cost no query, and a watcher still misses no change."""

import random

import pytest
import trio

from raftd.api.kv import recent_puts
from raftd.api.kv.store import Store
from raftd.api.kv.watches import Watches
from raftd.state_machine.kv.commands import Put, Txn
from tests.raftd.api.elected import ROOT, elected
from tests.raftd.api.recording import record

pytestmark = pytest.mark.usefixtures("autojump_clock")
CALL = {"caller": ROOT, "timeout": 5}


@pytest.mark.long
async def test_unwatched_puts_cost_no_query(tmp_path, monkeypatch):
    async with elected(tmp_path) as run:
        reads, store = record(monkeypatch, Watches, "read"), Store(run.cluster[run.leader].node)
        for number in range(20):
            await store.put(b"other/%d" % number, b"", **CALL)
        assert not reads


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(n, marks=pytest.mark.long) for n in range(1, 3))]
)
async def test_a_watcher_gets_each_change_among_unwatched_puts(tmp_path, monkeypatch, seed):
    monkeypatch.setattr(recent_puts, "MAX_BYTES", 2000)
    dice, expected, seen = random.Random(seed), [], []

    async def write(writer):
        for number in range(40):
            is_watched = dice.random() < 0.15
            key = b"%s%d-%d" % (b"app/" if is_watched else b"app", writer, number)
            value = bytes(dice.choice([1, 1, 3000]))
            if dice.random() < 0.1:
                results = [await store.txn(Txn((), (Put(key, value),), ()), **CALL)]
            else:
                results = [await store.put(key, value, **CALL)]
            await trio.sleep(dice.uniform(0, 0.03))
            if is_watched:
                results.append(await store.delete(key, **CALL))
                expected.extend(each.revision for each in results)

    async def follow(node):
        with Watches(node).watch(b"app/", prefix=True, caller=ROOT) as watch:
            while True:
                if (change := await watch.next()).events:
                    seen.append(change.revision)

    async with elected(tmp_path, seed=seed) as run:
        store = Store(run.cluster[run.leader].node)
        run.nursery.start_soon(follow, run.cluster[run.cluster.names[seed]].node)
        async with trio.open_nursery() as nursery:
            for writer in range(5):
                nursery.start_soon(write, writer)
        await trio.sleep(0.5)
    assert seen == sorted(expected) != []

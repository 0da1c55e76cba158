"""Watches and lock waits outlast outages of real nodes, in virtual time."""

from __future__ import annotations

import random
from contextlib import suppress
from itertools import count
from types import SimpleNamespace

import pytest
import trio
from trio import current_time as now

from raftd.client import CallFailed, SessionLost, TimedOut, deadline, leases, locks
from tests.raftd.client.outages import OUTAGES, World

SEEDS = [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 6))]


@pytest.fixture
def world(tmp_path, monkeypatch):
    reads = count()  # as on a real clock, time also passes between two waits
    for module in (deadline, leases, locks):
        monkeypatch.setattr(module, "time", SimpleNamespace(monotonic=now))
    monkeypatch.setattr(leases, "boot_time", lambda: now() + next(reads) * 1e-9)
    monkeypatch.setattr(leases, "REVOKE_TIMEOUT_S", 1.0)
    return World(tmp_path)


@pytest.mark.parametrize("seed", SEEDS)
async def test_watches_and_locks_outlast_random_outages(world, seed):
    rng = random.Random(seed)
    delivered = {None: [], 0.3: []}
    holders, tokens, served = set(), [], set()

    async def write(client):
        while True:
            with suppress(CallFailed):
                await client.put("k", "v")
            await trio.sleep(rng.uniform(0, 3))

    async def watch(client, timeout):
        async with client.watch("k", after=0, timeout=timeout) as changes:
            while True:
                began = now()
                try:
                    delivered[timeout].append((await anext(changes)).events[0].version)
                except TimedOut:
                    assert now() - began == pytest.approx(timeout)
                    await trio.sleep(rng.uniform(0, 9))  # the node may catch up in the meantime

    async def contend(client):
        while True:
            async with await client.lock("a") as lock:
                assert not holders, "the previous holder has not learned of its loss"
                holders.add(client)
                served.add(client)
                tokens.append(lock.token)
                with suppress(SessionLost):
                    await lock.wait(rng.choice([1, 30]))
                holders.remove(client)

    async with world.nodes.running(), trio.open_nursery() as tasks:
        clients = [await world.client(name) for name in ("node1", "node1", "node2")]
        for timeout in delivered:
            tasks.start_soon(watch, clients[0], timeout)
        for client in clients:
            tasks.start_soon(contend, client)
        async with trio.open_nursery() as writers:
            writers.start_soon(write, clients[2])
            for kind in rng.sample(OUTAGES * 2, 8):
                await trio.sleep(rng.uniform(0, 15))
                await world.outage(kind, rng.choice([0.5, 8, 40]))
            writers.cancel_scope.cancel()
        served.clear()
        with trio.fail_after(150):
            while len(served) < len(clients):  # noqa: ASYNC110
                await trio.sleep(10)
        versions = [*range(1, (await clients[0].get("k")).version + 1)]
        assert delivered == dict.fromkeys(delivered, versions)
        assert tokens == sorted(set(tokens))
        tasks.cancel_scope.cancel()


@pytest.mark.parametrize(
    "kind",
    [
        kind if kind == "no-quorum" else pytest.param(kind, marks=pytest.mark.long)
        for kind in OUTAGES
    ],
)
async def test_the_caller_can_stop_waiting_at_any_time(world, kind):
    rng = random.Random(kind)

    async def watch_times_out(seconds):
        changes = client.watch("k", timeout=seconds)
        with pytest.raises(TimedOut, match="no change"):
            await anext(changes)
        await changes.aclose()

    async def watch_is_closed(seconds):
        async def close():
            await trio.sleep(seconds)
            await changes.aclose()

        tasks.start_soon(close)
        async with (changes := client.watch("k")):
            assert [each async for each in changes] == []

    async def watch_is_canceled(seconds):
        with trio.move_on_after(seconds):
            await anext(client.watch("k"))

    async def lock_times_out(seconds):
        with pytest.raises(TimedOut, match='no lock "a"'):
            await client.lock("a", wait=seconds)

    async def lock_is_canceled(seconds):
        with trio.move_on_after(seconds):
            await client.lock("a")

    async def measure(wait, start_s, seconds, slack_s):
        await trio.sleep(start_s)
        due = now() + seconds
        await wait(seconds)
        assert -0.01 < now() - due < slack_s + 0.01, wait.__name__

    slack = {watch_times_out: 0, watch_is_canceled: 0, watch_is_closed: 1}
    slack |= {lock_times_out: 1, lock_is_canceled: 1}
    async with world.nodes.running(), trio.open_nursery() as tasks:
        client = await world.client()
        await (await world.client("node2")).lock("a")
        for wait, slack_s in slack.items():
            for start_s in (0, 0, 4, 4):
                tasks.start_soon(measure, wait, start_s, rng.uniform(5, 35), slack_s)
        await trio.sleep(1)
        await world.outage(kind, 42)


@pytest.mark.parametrize("kind", OUTAGES)
async def test_a_holder_loses_its_lock_on_time_and_a_waiter_queues_again(world, kind):
    async def wait():
        async with await client.lock("a", wait=100) as lock:
            assert lock.token > held.token

    async with world.nodes.running(), trio.open_nursery() as tasks:
        client = await world.client()
        async with await client.lock("a", reserve=2) as held:
            tasks.start_soon(wait)
            await held.wait(1)
            tasks.start_soon(world.outage, kind, 40)
            with pytest.raises(SessionLost):
                await held.wait(30)
            assert held.remaining == pytest.approx(2, abs=0.1)


async def test_a_watch_backs_off(world):
    async with world.nodes.running():
        changes = (await world.client()).watch("k", timeout=20)
        world.nodes.restart("node1", 30)
        with pytest.raises(TimedOut):
            await anext(changes)
        assert 35 < world.attempts < 50


async def test_a_waiter_that_the_node_rejects_does_not_queue_again(world):
    async with world.nodes.running():
        client = await world.client()
        async with await client.lock("a"):
            with pytest.raises(SessionLost, match="the same number"):
                await client.lock("a", holders=2, wait=10)

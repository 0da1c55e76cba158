"""Whatever clients put, no disk fills up, the keys can be deleted, and puts then resume."""

from __future__ import annotations

from contextlib import suppress
from itertools import count
from random import Random

import pytest
import trio

from raftd import errors
from raftd.state_machine.kv.commands import (
    Assign,
    LeaseGrant,
    OnBehalfOfClient,
    Put,
    Transaction,
    Txn,
)
from raftd.state_machine.kv.locks import key_of
from tests.raftd.node.cluster import until
from tests.raftd.node.space.disks import MIB, delete_all, do, small_disks, until_puts_resume
from tests.raftd.node.trimming import states

pytestmark = pytest.mark.usefixtures("autojump_clock")
SEEDS = 4
SCATTER = 165_902_237
"""An odd factor, which turns a sequence into distinct numbers in no order."""
SHAPES = ((12, 0), (12, 900), (12, 30_000), (400, 0), (520, 0), (4000, 0), (4000, 3000))
"""Sizes of a key and its value. SQLite stores each pair in a different way."""


class Runaway:
    """Clients that put keys of one shape through all nodes, as fast as they can."""

    def __init__(self, cluster, rng, shape, lease):
        self._cluster, self._rng, self._lease = cluster, rng, lease
        self._key_bytes, self._value_bytes = shape
        self._numbers = count()
        self._per_command = rng.randint(1, min(200, 1 + 12_000 // sum(shape)))
        self._per_command = max(self._per_command, 4000 // (sum(shape) + 100))
        self._overwrites = rng.random() < 0.2
        self.acknowledged = set()
        self.refused = set()

    def _command(self):
        keys = [self._key() for _ in range(self._per_command)]
        keys = list(dict.fromkeys(keys))
        value = bytes(self._value_bytes)
        if self._rng.random() < 0.5:
            assigns = tuple(Assign(key, value, self._lease) for key in keys)
            return keys, OnBehalfOfClient(Transaction((), assigns), 0, "client")
        puts = tuple(Put(key, value, self._lease) for key in keys)
        return keys, puts[0] if len(puts) == 1 else Txn((), (Txn((), puts),))

    def _key(self):
        number = next(self._numbers)
        number = number % 300 if self._overwrites else number * SCATTER % (1 << 28)
        return (b"junk/%07x" % number).ljust(self._key_bytes, b"k")

    async def _client(self):
        refusals = 0
        while refusals < 3:
            host = self._rng.choice([*self._cluster.hosts.values()])
            keys, command = self._command()
            with suppress(errors.NoQuorum, errors.OutcomeUnknown):
                if await do(host, command):
                    self.acknowledged.update(keys)
                    continue
                if not self._overwrites:
                    self.refused.update(keys)
                refusals += 1
                await trio.sleep(self._rng.uniform(0, 1))

    async def run(self):
        with trio.fail_after(120):
            async with trio.open_nursery() as nursery:
                for _ in range(self._rng.choice((1, 4, 30))):
                    nursery.start_soon(self._client)
                await trio.sleep(self._rng.uniform(0, 0.3))
                if self._rng.random() < 0.5:
                    leader = await self._cluster.leader()
                    await leader.node.transfer_leadership(None, timeout=5)


def keys_of(host):
    return {key for (key,) in host.store._writer.execute("SELECT key FROM items")}


@pytest.mark.long
@pytest.mark.parametrize("seed", range(SEEDS))
async def test_whatever_clients_put_can_be_deleted_and_puts_then_resume(tmp_path, seed):
    rng = Random(seed)
    size = rng.choice((2, 3)) * MIB
    history_bytes = rng.choice((MIB // 8, 64 * MIB))
    async with small_disks(tmp_path, size, size, size, history_bytes=history_bytes) as cluster:
        hosts = [*cluster.hosts.values()]
        for shape in (SHAPES[2 * seed % len(SHAPES)], SHAPES[(2 * seed + 1) % len(SHAPES)]):
            lease = (await do(rng.choice(hosts), LeaseGrant(3_600_000))).revision
            runaway = Runaway(cluster, rng, shape, lease if rng.random() < 0.4 else 0)
            await runaway.run()
            assert runaway.acknowledged

            assert await do(rng.choice(hosts), Put(key_of(b"lock", lease), b"", lease))
            assert await do(rng.choice(hosts), Put(b"raftd/holders/web", b"n1"))
            leader = await cluster.leader()
            assert runaway.acknowledged <= keys_of(leader)
            assert not runaway.refused & keys_of(leader)
            for host in hosts:
                await host.node.take_snapshot()

            await delete_all(rng.choice(hosts))
            await until_puts_resume(rng.choice(hosts))
            await trio.sleep(20)
            for host in hosts:
                await host.node.take_snapshot()
            least = [disk.least_free_bytes for disk in cluster.meters.values()]
            assert min(least) > 0, shape
        await until(lambda: len({host.node.applied_index for host in hosts}) == 1)
        assert len(states(cluster)) == 1

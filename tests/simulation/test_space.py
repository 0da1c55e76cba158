"""A client cannot end the quorum by writing, and silence alone refuses nothing.

Each seed chooses three or five real nodes with unequal disks. A minority of them stops, stalls or
is partitioned, while clients write as fast as they can through the others. The files are real, and
a disk that they have outgrown counts as failed. The voters that are left with a disk must remain a
majority, and must be able to delete the keys.

SPACE_SEEDS=300 runs more seeds.
"""

from __future__ import annotations

import os
from contextlib import suppress
from itertools import count
from random import Random

import pytest
import trio

from raftd import errors
from raftd.raft import quorum
from raftd.raft.state import Settings
from raftd.state_machine.kv.commands import LeaseGrant, Put
from raftd.state_machine.kv.locks import key_of
from tests.raftd.node.cluster import HEARTBEAT_S
from tests.raftd.node.space.disks import LARGE, MIB, delete_all, do, small_disks

pytestmark = [pytest.mark.long, pytest.mark.usefixtures("autojump_clock")]
SEEDS = int(os.environ.get("SPACE_SEEDS", "6"))
SMALL_SIZES = (2 * MIB, 3 * MIB)
UNREPORTED = 0
"""The size of a file system that reports none."""
ENOUGH_BYTES = 3 * MIB
"""The clients stop after this much, which overfills every small disk."""
SETTINGS = Settings(heartbeat_interval=HEARTBEAT_S, max_append_bytes=64 << 10)
"""The messages are scaled down like the disks."""


class Clients:
    """Put new keys, or overwrite a few, until that is refused or they have written enough."""

    def __init__(self, rng, hosts):
        self._rng = rng
        self._hosts = hosts
        self._numbers = count()
        self._keys = rng.choice((5, 1 << 30, 1 << 30))
        self.written_bytes = 0
        self.refusals = 0

    async def run(self):
        with trio.fail_after(120):
            async with trio.open_nursery() as nursery:
                for _ in range(self._rng.choice((1, 8, 100))):
                    nursery.start_soon(self._write)

    async def _write(self):
        refusals = 0
        while refusals < 3 and self.written_bytes < ENOUGH_BYTES:
            key = b"junk/%d" % (next(self._numbers) % self._keys)
            value = bytes(self._rng.choice((4000, 20_000, 30_000)))
            with suppress(errors.NoQuorum, errors.OutcomeUnknown):
                if await do(self._rng.choice(self._hosts), Put(key, value)):
                    self.written_bytes += len(value)
                else:
                    refusals += 1
                    self.refusals += 1
                    await trio.sleep(self._rng.uniform(0, 1))


async def take_out(cluster, name, fault):
    if fault == "stop":
        await cluster.crash(name)
    elif fault == "partition":
        cluster.network.isolate(name, cluster.names)
    else:
        cluster[name].stalled = trio.Event()


@pytest.mark.parametrize("seed", range(SEEDS))
async def test_a_client_cannot_end_the_quorum_by_writing(tmp_path, seed):
    rng = Random(seed)
    sizes = rng.choices((LARGE, LARGE, LARGE, UNREPORTED, *SMALL_SIZES), k=rng.choice((3, 3, 5)))
    small, large = rng.sample(range(len(sizes)), 2)
    sizes[small], sizes[large] = rng.choice(SMALL_SIZES), LARGE
    async with small_disks(tmp_path, *sizes, raft=SETTINGS) as cluster:
        names = cluster.names
        needed = quorum.size(names)
        is_small = {name: size in SMALL_SIZES for name, size in zip(names, sizes, strict=True)}
        weights = [1 if is_small[name] else 4 for name in names]
        absent = sorted(set(rng.choices(names, weights, k=len(names) - needed)))
        hosts = [cluster[name] for name in names if name not in absent]
        lease = (await do(hosts[0], LeaseGrant(3_600_000))).revision
        await trio.sleep(rng.choice((0, 2, 12)))

        for name in absent:
            await take_out(cluster, name, rng.choice(("stop", "stop", "partition", "stall")))
        await trio.sleep(rng.choice((0, 0, rng.uniform(0, 2), 8)))
        clients = Clients(rng, hosts)
        await clients.run()

        if sum(not is_small[host.name] for host in hosts) >= needed:
            assert not clients.refusals, "a majority of the running voters has ample room"
        assert await do(rng.choice(hosts), Put(key_of(b"lock", lease), b"", lease))
        await delete_all(rng.choice(hosts))
        await trio.sleep(2)
        disks = [cluster.meters[host.name] for host in hosts]
        intact = [disk for disk in disks if not disk.total_bytes or disk.least_free_bytes > 0]
        assert len(intact) >= needed, (sizes, absent)
        for name in absent:
            if (stalled := cluster[name].stalled) is not None:
                stalled.set()

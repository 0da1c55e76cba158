"""A leader keeps the entries that a responsive follower still needs, within a bound."""

from __future__ import annotations

from functools import partial

import pytest
import trio

from tests.raftd.node.cluster import LATENCY, Weather, running, until
from tests.raftd.node.lagging import SMALL, caught_up, grow, lose_entries

LOG_BYTES = 16_384
small = partial(running, raft=SMALL, segment_bytes=8192, snapshot_log_bytes=LOG_BYTES)


class SlowLinkToN3(Weather):
    async def hop(self, source: str, target: str) -> None:
        await trio.sleep(0.2 if target == "n3" else LATENCY)


@pytest.mark.long
@pytest.mark.parametrize("takes_backup", [False, True])
async def test_a_slow_follower_needs_only_one_snapshot(
    autojump_clock, tmp_path, takes_backup
) -> None:
    async with small(tmp_path, started=("n1", "n2"), weather=SlowLinkToN3()) as cluster:
        leader = await cluster.leader()
        await grow(leader, 40)
        await leader.node.take_snapshot()
        await cluster.start("n3")
        follower = cluster["n3"]
        await until(lambda: any((follower.directory / "snapshots").iterdir()))
        await grow(leader, 100)
        await until(lambda: follower.node.applier.restores)
        await trio.sleep(1)
        await leader.put("after", "the transfer")
        if takes_backup:
            await leader.node.take_snapshot()
        await caught_up(cluster, leader, "n3")
        assert follower.node.applier.restores == 1
        await until(lambda: leader.disk.used_bytes < 2 * LOG_BYTES)


@pytest.mark.long
async def test_a_follower_that_never_catches_up_cannot_make_the_log_grow_without_bound(
    autojump_clock, tmp_path
) -> None:
    async with small(tmp_path) as cluster:
        leader = await cluster.leader()
        lose_entries((await cluster.followers())[0])
        sizes = []
        for _ in range(30):
            await grow(leader, 10)
            await leader.node.take_snapshot()
            await trio.sleep(0.2)
            sizes.append(leader.disk.used_bytes)
        assert 4 * LOG_BYTES < max(sizes) < 10 * LOG_BYTES


async def test_the_log_that_a_snapshot_kept_is_deleted_when_the_follower_stays_silent(
    autojump_clock, tmp_path
) -> None:
    async with small(tmp_path, snapshot_log_bytes=1 << 20) as cluster:
        leader = await cluster.leader()
        follower, _ = await cluster.followers()
        lose_entries(follower)
        await grow(leader, 40)
        await leader.node.take_snapshot()
        await trio.sleep(5)
        assert leader.disk.first_index == 1
        await cluster.crash(follower.name)
        await trio.sleep(5)
        assert leader.disk.first_index > 1

"""Under a leader of 0.6.0, each follower keeps the reserve from its own clients."""

from __future__ import annotations

from random import Random

import pytest
import trio

from raftd.node.space.guard import SpaceGuard
from raftd.scheduler.future import Future
from raftd.state_machine.kv.commands import Put
from raftd.wire.client_messages import ReportResponse
from tests.raftd.node.cluster import until
from tests.raftd.node.space.disks import (
    LARGE,
    MIB,
    SMALL,
    accepts_puts,
    delete_all,
    do,
    fill,
    led_by_n1,
)

pytestmark = pytest.mark.usefixtures("autojump_clock")
OLD = None
"""The disk size of a node of 0.6.0, which has no meter."""


@pytest.fixture(autouse=True)
def nodes_without_a_meter_are_old(monkeypatch):
    """Like 0.6.0, they refuse nothing, and send their ordinary report instead of their room."""
    plain = SpaceGuard.handle_report

    def handle_report(guard, request):
        if guard.is_enabled:
            return plain(guard, request)
        return Future.done(ReportResponse(b"{}"))

    monkeypatch.setattr(SpaceGuard, "handle_report", handle_report)


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(n, marks=pytest.mark.long) for n in range(1, 8))]
)
async def test_a_burst_through_a_follower_stops_at_the_reserve(tmp_path, seed):
    rng = Random(seed)
    async with led_by_n1(tmp_path, OLD, SMALL, SMALL) as cluster:
        follower = cluster["n2"]
        await trio.sleep(rng.choice((0, rng.uniform(0, 3))))
        if seed % 2:
            await cluster.crash("n2")
            await cluster.start("n2")
            await until(lambda: follower.node.core.state.leader == "n1")
        async with trio.open_nursery() as nursery:
            for client in range(rng.choice((1, 4, 30))):
                nursery.start_soon(fill, follower, b"junk/%d/" % client)
        assert not await accepts_puts(follower)
        await delete_all(follower)
        assert min(disk.least_free_bytes for disk in cluster.meters.values()) > 0


async def test_a_short_follower_accepts_puts_while_a_majority_has_room(tmp_path):
    async with led_by_n1(tmp_path, OLD, MIB, LARGE) as cluster:
        for number in range(20):
            assert await do(cluster["n2"], Put(b"junk/%d" % number, bytes(20_000)))
        await trio.sleep(2)
        assert await accepts_puts(cluster["n2"])

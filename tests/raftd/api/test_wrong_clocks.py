"""One wrong clock causes no finding about another member, and decides nothing."""

import random

import pytest
import trio

from raftd.node.admin.clocks import agreed_time_ms
from tests.raftd.api.findings import found
from tests.raftd.node.cluster import NOON, running

pytestmark = pytest.mark.usefixtures("free_mib")


@pytest.mark.parametrize("seed", [pytest.param(0, marks=pytest.mark.long), 1])
async def test_only_a_long_lag_is_reported(autojump_clock, tmp_path, seed):
    dice = random.Random(seed)
    async with running(tmp_path) as cluster:
        leader, (slow, other) = await cluster.leader(), await cluster.followers()
        # Either the writer of an entry is behind, or its reader is ahead.
        wrong, sign = (leader, -1) if seed % 2 else (slow, 1)
        wrong.clock_error = sign * dice.uniform(60, 1e8)
        async with slow.node.core.machine_lock:
            await leader.put("a", "1")
            await trio.sleep(0.5)
            assert list(await found(other)) == [("clock-wrong", wrong.name)]
            for host in cluster.hosts.values():
                agreed_s = await agreed_time_ms(host.node.core, host.node.peers) / 1000
                assert agreed_s == pytest.approx(NOON + trio.current_time(), abs=1)
            if seed == 0:
                await trio.sleep(31)
                assert ("follower-behind", slow.name) in await found(other)


@pytest.mark.parametrize("error_s", [-3600, 3600])
async def test_two_clocks_that_disagree_are_reported_for_the_cluster_instead_of_a_member(
    autojump_clock, tmp_path, error_s
):
    async with running(tmp_path, 2) as cluster:
        await cluster.leader()
        cluster["n2"].clock_error = error_s
        assert list(await found(cluster["n1"])) == [("clock-wrong", "cluster")]

"""After a restart, a node still uses the entries that its snapshot covers."""

from __future__ import annotations

from pathlib import Path

import pytest
from trio.testing import MockClock

from tests.raftd.node.cluster import running
from tests.raftd.node.lagging import SMALL, caught_up, grow


async def test_the_last_write_is_shown_after_a_backup_and_a_restart(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path, 1) as cluster:
        host = await cluster.leader()
        await host.put("app/mode", "blue")
        before = await host.node.log_entries(1, 100)
        await host.node.take_snapshot()
        await cluster.crash("n1")
        await cluster.start("n1")
        assert await host.node.log_entries(1, len(before)) == before
        assert any("app/mode" in each.what for each in before)


@pytest.mark.parametrize("written", [0, pytest.param(60, marks=pytest.mark.long)])
async def test_a_lagging_follower_catches_up_from_the_log_of_a_restarted_leader(
    autojump_clock: MockClock, tmp_path: Path, written: int
) -> None:
    """The follower has either nothing, or more than the leader's deleted segments had."""
    async with running(
        tmp_path, raft=SMALL, segment_bytes=8192, log_tail_bytes=8192, started=("n1", "n2")
    ) as cluster:
        leader = await cluster.leader()
        if written:
            await cluster.start("n3")
            await grow(leader, written)
            await caught_up(cluster, leader, "n3")
            await cluster.crash("n3")
        await grow(leader, 3, "missed")
        for name in ("n1", "n2"):
            await caught_up(cluster, leader, name)
            await cluster[name].node.take_snapshot()
        for name in ("n1", "n2"):
            await cluster.crash(name)
        await cluster.start("n1", "n2")
        leader = await cluster.leader()
        assert (leader.disk.first_index > 1) == bool(written)
        await cluster.start("n3")
        await caught_up(cluster, leader, "n3")
        assert await cluster["n3"].get("missed2", stale=True) == "v" * 500
        assert cluster["n3"].disk.snapshot.last_included_index == 0

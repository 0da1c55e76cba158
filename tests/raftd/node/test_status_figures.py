"""The figures in the status are right, or unknown."""

from errno import ENOSPC

import pytest
import trio

from raftd.node.admin.data_size import part_sizes
from raftd.storage.disk import DiskFull
from tests.raftd.node.cluster import running
from tests.raftd.node.faults import failing

pytestmark = pytest.mark.usefixtures("autojump_clock")


async def test_the_lag_of_a_dead_leader_is_unknown(tmp_path):
    async with running(tmp_path) as cluster:
        old = await cluster.leader()
        await old.put("a", "1")
        await cluster.crash(old.name)
        status = await (await cluster.leader()).node.status(timeout=1)
        (dead,) = [member for member in status.members if member.name == old.name]
        assert (dead.match_index, dead.behind) == (None, None)


async def test_the_disk_use_of_each_member_includes_its_state(tmp_path):
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        await trio.sleep(1)
        for member in (await leader.node.status(timeout=1)).members:
            parts = part_sizes(cluster[member.name].node.core.disk.path)
            assert parts["state"] > 0
            assert member.disk_used_bytes == sum(parts.values())


@pytest.mark.long
async def test_voters_with_full_disks_are_not_reported_as_silent(tmp_path):
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        for follower in await cluster.followers():
            failing(follower, DiskFull("write", tmp_path, ENOSPC))
        with trio.move_on_after(8):
            await leader.put("a", "1", timeout=60)
        reason = (await leader.node.status(timeout=1)).reason
        assert reason.startswith("no quorum: 1 of 3 voters can work, 2 are needed")
        assert reason.count("disk full") == 2

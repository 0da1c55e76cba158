"""A running node repairs its corrupt hard state and documents, and keeps its log."""

import pytest
import trio

from tests.raftd.node.cluster import running


@pytest.mark.parametrize("name", ["hard-state", "peers"])
async def test_a_verification_repairs_a_small_file(autojump_clock, tmp_path, name):
    async def ignore_progress(*_):
        await trio.lowlevel.checkpoint()

    async with running(tmp_path, 1) as cluster:
        host = await cluster.leader()
        await host.put("a", "1")
        with (host.directory / name).open("r+b") as file:
            file.write(b"R")
        result = await host.node.verify_log(ignore_progress)
        assert [damage.file for damage in result.damage] == [str(host.directory / name)]
        assert result.repaired
        assert host.disk.snapshot_file is None
        assert (await host.node.verify_log(ignore_progress)).damage == ()

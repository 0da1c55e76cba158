"""A full disk does not log a line for each message."""

import errno

import trio

from raftd.storage.disk import DiskFull
from tests.raftd.node.cluster import running


async def test_the_failure_to_save_a_peers_identity_is_logged_once(
    autojump_clock, tmp_path, caplog
):
    async with running(tmp_path) as cluster:
        full, other = await cluster.followers()

        def remember_peer(*_):
            raise DiskFull("write", full.directory, errno.ENOSPC)

        full.disk.remember_peer = remember_peer
        await cluster.crash(other.name)
        await cluster.start(other.name)
        for _ in range(20):
            await other.node.status(timeout=0.1)
            await trio.sleep(0.1)
    assert caplog.text.count(f"cannot save the identity of {other.name}") == 1

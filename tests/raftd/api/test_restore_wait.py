"""The status of each node shows when a restored cluster will grant leases again."""

from contextlib import closing

import pytest
import trio

from raftd.errors import CallFailed
from raftd.offline.stopped import new_identity, seed
from raftd.raft.configuration import Configuration
from raftd.raft.persistent import SnapshotMetadata
from raftd.state_machine import database
from raftd.state_machine.kv import leases
from raftd.state_machine.sqlite import SqliteState
from raftd.storage.files import REAL_FILES
from raftd.workloads import keys
from tests.raftd.api.agent_keys import UNIT, of_the_unit
from tests.raftd.api.elected import ROOT
from tests.raftd.api.leasing import leases_of
from tests.raftd.node.cluster import CLUSTER_ID, running, until

FIRST = 10**13


@pytest.fixture(autouse=True)
def restored(tmp_path):
    def write(path):
        with closing(SqliteState(tmp_path / "old")) as old:
            old.snapshot(path)
        database.begin_at(path, FIRST, leases.reset_all)

    addresses = {name: f"memory:{name}" for name in ("n1", "n2", "n3")}
    begin = SnapshotMetadata(FIRST - 1, 1, Configuration(tuple(addresses), addresses=addresses))
    for name in addresses:
        seed(REAL_FILES, tmp_path / name, new_identity(REAL_FILES, name, CLUSTER_ID), begin, write)


@pytest.mark.long
async def test_the_wait_counts_down_to_the_first_lease(tmp_path, autojump_clock):
    async with running(tmp_path) as cluster:
        host, _ = await cluster.followers()
        await trio.sleep(10)
        status = await host.node.status(timeout=1)
        assert [each.code for each in status.findings] == ["restore-waiting"]
        wait_s = status.restore_wait_ms / 1000
        assert 68 < wait_s < 72
        await trio.sleep(wait_s - 1)
        with pytest.raises(CallFailed, match="older data"):
            await leases_of(host).grant(10_000, caller=ROOT, timeout=0.5)
        await trio.sleep(2.5)
        status = await host.node.status(timeout=1)
        assert (status.restore_wait_ms, status.findings) == (0, ())
        assert await leases_of(host).grant(10_000, caller=ROOT, timeout=0.5)


@pytest.mark.long
async def test_a_higher_priority_does_not_restart_the_wait(tmp_path, autojump_clock):
    async with running(tmp_path) as cluster:
        host, _ = await cluster.followers()
        await trio.sleep(10)
        host.node.core.health.priority = 50
        await trio.sleep(72)
        assert await leases_of(host).grant(10_000, caller=ROOT, timeout=2)
        await until(lambda: host in cluster.leaders())


async def test_a_waiting_service_is_not_taken_for_a_retired_one(tmp_path, autojump_clock):
    async with running(tmp_path) as cluster:
        host, _ = await cluster.followers()
        await host.put(keys.SERVICES + UNIT, "{}")
        await trio.sleep(2)
        cause = (await of_the_unit(host))["service-down"].cause
        assert ("restore" in cause, "forget" in cause) == (True, False)

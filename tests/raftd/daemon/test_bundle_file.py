"""The CA bundle file follows the members, and the status reports each bundle that is outdated."""

import errno
import os

import msgspec
import pytest
import trio

from raftd.api.api import Api
from raftd.api.auth.client_list import Port
from raftd.daemon.bundle_file import HUNG_S, BundleFile
from raftd.workloads import keys
from tests.raftd.api.findings import causes
from tests.raftd.node.cluster import Held, running

pytestmark = pytest.mark.usefixtures("autojump_clock")


@pytest.fixture
def file(tmp_path, monkeypatch):
    (directory := tmp_path / "public").mkdir()
    directory.chmod(0o755)
    monkeypatch.setenv("RAFTD_CA_DIRECTORY", str(directory))
    return directory / "n1.pem"


def keep(host):
    api = Api(host.node, reload=bool)
    host.node.core.scheduler.in_task(BundleFile(host.node).keep, api, True)


async def publish(cluster, name, authority):
    leader = await cluster.leader()
    member = Api(leader.node, reload=bool).endpoints.id_of(name)
    await leader.put(keys.ETCD_MEMBERS + name, f"{member:x} https://{name}:2379")
    await leader.put(keys.ETCD_PORTS + name, msgspec.json.encode(Port(member, authority)).decode())
    await trio.sleep(5)


async def test_the_file_has_the_current_members_and_is_never_empty(tmp_path, file):
    async with running(tmp_path) as cluster:
        keep(cluster["n1"])
        await publish(cluster, "former", "F")
        await cluster["n1"].put(f"{keys.ETCD_PORTS}junk", "[" * 5000)
        assert not file.exists()
        await publish(cluster, "n3", "C")
        await publish(cluster, "n2", "B")
        assert file.read_text() == "BC"
        file.chmod(0o600)
        await trio.sleep(5)
        assert file.stat().st_mode & 0o777 == 0o644
        await publish(cluster, "n3", "")
        await publish(cluster, "n2", "")
        assert file.read_text() == "B"


async def test_a_node_that_may_be_behind_leaves_the_file_alone(tmp_path, file):
    async with running(tmp_path) as cluster:
        await publish(cluster, "n2", "B")
        cluster.network.isolate("n1", cluster.names)
        await trio.sleep(5)
        file.write_text("newer")
        keep(cluster["n1"])
        await trio.sleep(2 * HUNG_S)
        assert not await causes(cluster["n1"], "bundle-file")
        assert file.read_text() == "newer"
        cluster.network.heal()
        await trio.sleep(15)
        assert file.read_text() == "B"


@pytest.mark.long
async def test_a_failed_or_hung_write_is_reported_until_it_succeeds(tmp_path, file, monkeypatch):
    def fsync(_):
        raise OSError(errno.ENOSPC, "No space left")

    async with running(tmp_path) as cluster:
        keep(cluster["n1"])
        await publish(cluster, "n2", "B")
        held = Held(cluster["n1"], "_write")
        await publish(cluster, "n3", "C")
        await trio.sleep(HUNG_S)
        hung = await causes(cluster["n2"], "bundle-file")
        held.release()
        assert "does not respond" in hung
        with monkeypatch.context() as patch:
            patch.setattr(os, "fsync", fsync)
            assert "No space left" in await causes(cluster["n2"], "bundle-file")
        assert file.read_text() == "B"
        assert not await causes(cluster["n2"], "bundle-file")
        assert file.read_text() == "BC"


async def test_an_export_that_lacks_a_member_is_reported(tmp_path):
    async with running(tmp_path) as cluster:
        host = cluster["n1"]
        await publish(cluster, "n2", "B")
        await publish(cluster, "n3", "C")
        assert not await causes(host, "bundle-outdated")
        await host.put(keys.ETCD_EXPORTED, "AB")
        assert "lacks n3;" in await causes(host, "bundle-outdated")
        await host.put(keys.ETCD_EXPORTED, "ABC")
        assert not await causes(host, "bundle-outdated")

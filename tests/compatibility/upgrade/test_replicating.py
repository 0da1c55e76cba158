"""The records and settings of a replicated disk, as 0.4.0 and later stored them (see disks.py)."""

import pytest

from raftd.api.base.access import DAEMON
from raftd.api.kv.store import Store
from raftd.ha.disk import copy
from raftd.workloads import disk_users, disks, keys
from tests.compatibility.upgrade.releases import V0_4_0, V0_5_0, V0_6_0, V0_7_0
from tests.compatibility.upgrade.stored import unpack, upgraded


@pytest.mark.parametrize("release", [V0_4_0, V0_5_0, V0_6_0, V0_7_0])
async def test_the_stored_records_still_identify_the_current_and_the_stale_copy(
    autojump_clock, tmp_path, release
):
    unpack(f"{release}-replicating", tmp_path)
    async with upgraded(tmp_path, ["node1"]) as cluster:
        store = Store(cluster["node1"].node)

        async def get(key):
            return (await store.get(key.encode(), caller=DAEMON, timeout=10)).value.decode()

        reports = {each: await get(keys.REPLICAS + each) for each in ("shop/node1", "shop/node2")}
        disk = disks.decode_all({"shop": await get(f"{keys.DISKS}shop")}, reports)["shop"]
        if release != V0_4_0:
            assert await get(keys.disks_of("app.service") + "shop") == disk_users.ON_DEMAND
            report = disk.reports["node2"]
            assert (report.path, report.bad_block) == ("/dev/disk/by-id/shop", 4711)
            assert (report.file_system_errors, report.nfs_identity) == (2, ("a", "b"))
    disk = disk.seen_by(disk.record.cluster, disk.record.hosts)
    assert disk.record.current == ("node1",)
    assert disk.describe("node1") == "is current"
    assert disk.describe("node2") == "is stale (resync: 40 %)"


@pytest.mark.parametrize("release", [V0_4_0, V0_5_0, V0_6_0, V0_7_0])
def test_the_settings_of_a_copy_are_understood(tmp_path, monkeypatch, release):
    unpack(f"{release}-replicating", tmp_path)
    monkeypatch.setattr(copy, "SAVED", str(tmp_path))
    own = copy.load("shop")
    assert (own.device, own.minor, own.mount) == ("/dev/vg0/shop", 7, "srv-shop.mount")
    assert (own.peer, own.record.id, own.record.port) == ("node2", "0123456789ABCDEF", 7800)
    device = (own.device, None) if release == V0_4_0 else ("/dev/disk/by-id/shop", 4711)
    assert (own.path, own.unreadable_block()) == device

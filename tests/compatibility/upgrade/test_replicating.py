"""The records and settings of a replicated disk, as 0.4.0 stored them (see disks.py)."""

from raftd.api.base.access import DAEMON
from raftd.api.kv.store import Store
from raftd.ha.disk import copy
from raftd.workloads import disks, keys
from tests.compatibility.upgrade.releases import FIFTH
from tests.compatibility.upgrade.stored import unpack, upgraded


async def test_only_the_copy_that_was_current_is_current(autojump_clock, tmp_path):
    unpack(f"{FIFTH}-replicating", tmp_path)
    async with upgraded(tmp_path, ["node1"]) as cluster:
        store = Store(cluster["node1"].node)

        async def get(key):
            return (await store.get(key.encode(), caller=DAEMON, timeout=10)).value.decode()

        reports = {each: await get(keys.REPLICAS + each) for each in ("shop/node1", "shop/node2")}
        disk = disks.decode_all({"shop": await get(f"{keys.DISKS}shop")}, reports)["shop"]
    disk = disk.seen_by(disk.record.cluster, disk.record.hosts)
    assert disk.record.current == ("node1",)
    assert disk.describe("node1") == "is current"
    assert disk.describe("node2") == "is stale (resync: 40 %)"


def test_the_settings_of_a_copy_are_understood(tmp_path, monkeypatch):
    unpack(f"{FIFTH}-replicating", tmp_path)
    monkeypatch.setattr(copy, "SAVED", str(tmp_path))
    own = copy.load("shop")
    assert (own.device, own.minor, own.mount) == ("/dev/vg0/shop", 7, "srv-shop.mount")
    assert (own.peer, own.record.id, own.record.port) == ("node2", "0123456789ABCDEF", 7800)

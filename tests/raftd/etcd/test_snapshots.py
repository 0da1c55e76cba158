"""`etcdctl snapshot save`, as the port serves it."""

import io
import os
from pathlib import Path
from types import SimpleNamespace

import pytest

from raftd.api.base.access import DAEMON, Caller
from raftd.api.base.rights import Rights
from raftd.errors import NotPermitted
from raftd.etcd import snapshot_file, snapshots
from raftd.offline.etcd.snapshot import Snapshot
from raftd.state_machine.kv.commands import Put


@pytest.fixture
async def saving(port, monkeypatch):
    """Whatever this machine's disk has, the node's has 10 GB free unless a test changes that."""
    port.disk = SimpleNamespace(f_frsize=1, f_blocks=10**10, f_bavail=10**10, f_files=0)
    monkeypatch.setattr(os, "statvfs", lambda _: port.disk)
    port.port.scheduler.in_thread = port.host.node.core.scheduler.in_thread  # in virtual time
    return port


def nameless_files(port):
    links = (each.readlink() for each in Path("/proc/self/fd").iterdir() if each.exists())
    directory = port.host.node.core.disk.path
    return [each for each in links if each.parent == directory and "deleted" in each.name]


async def saved(port, rpc):
    if rpc.status is None:
        rpc.read_on()
    await port.wait(1)
    assert (rpc.status[0], rpc.responses[-1].remaining_bytes) == (0, 0)
    return Snapshot(io.BytesIO(b"".join(each.blob for each in rpc.responses)))


async def test_a_snapshot_has_the_newest_keys_but_no_reserved_ones(autojump_clock, saving):
    for lease in (7, 8):
        await saving.call("LeaseGrant", ID=lease, TTL=60)
        await saving.call("Put", key=b"of %d" % lease, lease=lease)
    await saving.port.api.store.change(Put(b"raftd/x", b"", 8), caller=DAEMON, timeout=5)
    await (await saving.cluster.leader()).put("newest", "1")
    snapshot = await saved(saving, await saving.begin("Snapshot", {}))
    assert [each.key for each in snapshot.changes("") if each.version] == [b"of 7", b"newest"]
    assert [*snapshot.leases()] == [(7, 60)]
    saving.isolate()
    assert (await saving.call("Snapshot"))[0] == 14


@pytest.mark.long
@pytest.mark.parametrize("leaves", [True, False])
async def test_the_next_client_waits_for_one_that_leaves_or_stalls(autojump_clock, saving, leaves):
    await saving.call("Put", key=b"a", value=bytes(900_000))
    first, second = await saving.begin("Snapshot", {}), await saving.begin("Snapshot", {})
    await saving.wait(1)
    assert (len(nameless_files(saving)), saving.streams.bodies[second.id]) == (1, b"")
    assert saving.server.used < 500_000
    if leaves:
        first.cancel()
    else:
        await saving.wait(snapshots.WRITE_TIMEOUT)
    await saved(saving, second)
    assert nameless_files(saving) == []


async def test_a_snapshot_is_refused_if_the_disk_would_run_low(autojump_clock, saving):
    await saving.call("Put", key=b"a", value=bytes(900_000))
    saving.disk.f_bavail = saving.disk.f_blocks // 10 + 500_000
    code, text = await saving.call("Snapshot")
    assert (code, nameless_files(saving)) == (8, [])
    assert "disk would run low on space" in text


async def test_a_snapshot_requires_unrestricted_rights(autojump_clock, port):
    caller = Caller.remote("app", rights=Rights((b"",), (b"",), True))
    with pytest.raises(NotPermitted):
        async with port.port.api.exports.copy(snapshot_file.write, caller=caller, timeout=5):
            pass

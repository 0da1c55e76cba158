"""The history gives way to a shortage of space only if that helps, and never without a trace."""

from __future__ import annotations

import pytest
import trio

from raftctl.diagnosis.explain import records
from raftd.node.admin.trimming import GRACE_S
from raftd.state_machine.kv import queries
from raftd.state_machine.kv.commands import Put, Trim, Txn
from raftd.wire.client_messages import ReportRequest
from tests.raftd.api.findings import found
from tests.raftd.node.space.disks import MIB, accepts_puts, do, small_disks, until_puts_resume

pytestmark = pytest.mark.usefixtures("autojump_clock")


async def versions(host, key):
    answer = await host.node.read(queries.encode(queries.History(key)), stale=True, timeout=5)
    return len(queries.decode_answer(answer).events)


def trims(host):
    return [event for event in host.node.recorder.events if event.kind == "trimmed"]


async def leave_room(cluster, room_bytes):
    """Let another program take all but `room_bytes` beyond the reserve."""
    for _ in range(2):  # the node first frees what it can without trimming
        response = await cluster["n1"].node.space.handle_report(ReportRequest(room=True))
        cluster.meters["n1"].filler_bytes += response.room.put_bytes - room_bytes
        await accepts_puts(cluster["n1"])
        await trio.sleep(2)


async def write_versions(host):
    await do(host, Put(b"data", bytes(600_000)))
    for _ in range(30):
        await do(host, Put(b"config", bytes(20_000)))
    await trio.sleep(GRACE_S + 2)


@pytest.mark.parametrize("room_bytes", [MIB // 2, -MIB // 2], ids=["tight", "full"])
async def test_a_history_that_frees_almost_nothing_is_kept(tmp_path, room_bytes):
    async with small_disks(tmp_path, 8 * MIB) as cluster:
        host = cluster["n1"]
        for number in range(5):
            await do(host, Put(b"config", b"%d" % number))
        await do(host, Txn((), tuple(Put(b"%0400d" % number, b"") for number in range(600))))
        await leave_room(cluster, room_bytes)
        await trio.sleep(2 * GRACE_S)
        assert host.node.space.is_short
        assert await versions(host, b"config") == 5
        assert not trims(host)


async def test_only_a_lasting_shortage_trims_and_only_as_much_as_it_needs(tmp_path, caplog):
    async with small_disks(tmp_path, 12 * MIB, history_bytes=MIB) as cluster:
        host = cluster["n1"]
        await write_versions(host)
        await leave_room(cluster, MIB // 2)
        await trio.sleep(5)
        assert await versions(host, b"config") == 30
        await trio.sleep(2 * GRACE_S)
        assert not host.node.space.is_short
        assert 10 < await versions(host, b"config") < 30
        (event,) = trims(host)
        assert caplog.text.count("trimming the key history for lack of disk space") == 1
        shown = records.MemberEvent(
            event.kind, event.time_ms, event.term, text=event.text, node="n1"
        )
        assert "lack of disk space (first up to revision" in records.message(shown)


@pytest.mark.long
async def test_history_that_an_administrator_has_erased_is_not_counted_again(tmp_path):
    async with small_disks(tmp_path, 12 * MIB) as cluster:
        host = cluster["n1"]
        await write_versions(host)
        await do(host, Trim(host.node.applied_index))
        assert await do(host, Put(b"more", bytes(200_000)))
        await leave_room(cluster, -MIB // 2)
        await trio.sleep(2 * GRACE_S)
        assert not trims(host)
        assert "Old versions" not in (await found(host))["store-full", "cluster"].cause


async def test_doctor_does_not_advise_a_deletion_if_old_versions_take_the_space(tmp_path):
    async with small_disks(tmp_path, 2 * MIB) as cluster:
        host = cluster["n1"]
        while await do(host, Put(b"state", bytes(20_000))):
            pass
        await trio.sleep(2)
        cause = (await found(host))["store-full", "cluster"].cause
        assert "`raftctl kv trim`" in cause
        assert "kv delete" not in cause
        await until_puts_resume(host)

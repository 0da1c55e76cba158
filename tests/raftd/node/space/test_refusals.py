"""Which writes a cluster without room refuses, and when it has no room."""

from __future__ import annotations

import re

import pytest
import trio

from raftd import errors
from raftd.api.api import Api
from raftd.etcd.status import Grpc, status_of
from raftd.node.space.guard import SpaceGuard
from raftd.state_machine.kv import commands
from raftd.state_machine.kv.commands import Delete, LeaseGrant, LeaseRevoke, Put, Txn
from raftd.state_machine.kv.locks import key_of
from tests.raftd.api.callers import REMOTE, ROOT
from tests.raftd.api.findings import found
from tests.raftd.node.space.disks import (
    LARGE,
    MIB,
    SMALL,
    accepts_puts,
    delete_all,
    do,
    fill,
    led_by_n1,
    small_disks,
    until_puts_resume,
)
from tests.support import suggested_commands

pytestmark = pytest.mark.usefixtures("autojump_clock")
FULL = ("store-full", "cluster")


async def test_a_burst_stops_at_the_reserve_and_puts_resume_after_a_deletion(tmp_path):
    async with small_disks(tmp_path, SMALL, SMALL, SMALL) as cluster:
        follower = (await cluster.followers())[0]
        async with trio.open_nursery() as nursery:
            for number in range(100):
                nursery.start_soon(do, follower, Put(b"junk/%d" % number, bytes(20_000)))
        await fill(follower)
        assert [await accepts_puts(host) for host in cluster.hosts.values()] == [False] * 3
        finding = (await found(follower))[FULL]
        assert finding.command == "raftctl kv range --keys-only --limit 100 junk/"
        for command in (finding.command, *suggested_commands.quoted_in(finding.cause)):
            suggested_commands.parse(command.split(), is_complete=True)

        await delete_all(follower)
        await until_puts_resume(follower)
        assert FULL not in await found(follower)
        assert min(disk.least_free_bytes for disk in cluster.meters.values()) > 0


async def test_only_the_puts_of_a_forwarded_batch_are_refused(tmp_path):
    async with small_disks(tmp_path, SMALL, SMALL, SMALL) as cluster:
        follower = (await cluster.followers())[0]
        await fill(follower)
        batch = [
            Put(b"a", b""),
            Delete(b"missing"),
            Txn((), (Delete(b"junk/1"),), (Txn((), (Put(b"b", b""),)),)),
            Delete(b"junk/0"),
            Put(b"raftd/holders/web", b"n1"),
            Put(b"c", b""),
        ]
        pending = [follower.node.propose(commands.encode(c), uid=0, timeout=5) for c in batch]
        await trio.sleep(1)
        outcomes = [
            type(each.error) if each.error else commands.decode_result(each.result()).existed
            for each in pending
        ]
        assert outcomes == [errors.NoSpace, False, errors.NoSpace, True, False, errors.NoSpace]
        assert [await follower.get(key) for key in "abc"] == [None] * 3
        assert await follower.get("junk/1") is not None


async def test_the_error_is_refused_on_the_socket_and_etcds_on_the_etcd_port(tmp_path):
    async with small_disks(tmp_path, SMALL) as cluster:
        await fill(cluster["n1"])
        store = Api(cluster["n1"].node, reload=bool).store
        for who in (ROOT, REMOTE):
            with pytest.raises(errors.Refused) as raised:
                await store.put(b"key", b"value", **who)
            assert raised.value.code == "refused"
            text = "etcdserver: mvcc: database space exceeded"
            assert status_of(raised.value) == (Grpc.RESOURCE_EXHAUSTED, text)


async def test_leased_keys_use_a_part_of_the_reserve_and_locks_a_larger_part(tmp_path):
    async with small_disks(tmp_path, SMALL) as cluster:
        host = cluster["n1"]
        await fill(host)
        lease = (await do(host, LeaseGrant(600_000))).revision
        assert not await do(host, Put(b"large", bytes(9000), lease))
        assert await fill(host, b"leased/", 1000, lease) > 5
        assert await do(host, Put(key_of(b"lock", lease), bytes(1000), lease))
        assert await do(host, LeaseRevoke((lease,)))
        assert cluster.meters["n1"].least_free_bytes > 0


@pytest.mark.long
async def test_a_leased_key_can_be_updated_for_as_long_as_puts_are_refused(tmp_path):
    async with small_disks(tmp_path, 2 * SMALL) as cluster:
        host = cluster["n1"]
        await fill(host)
        lease = (await do(host, LeaseGrant(3_600_000))).revision
        for _ in range(300):
            assert await do(host, Put(b"/service/main/members/db1", bytes(1000), lease))
            await trio.sleep(1.5)
        assert FULL in await found(host)
        assert cluster.meters["n1"].least_free_bytes > 0


async def test_another_program_that_takes_the_reserve_does_not_stop_leased_keys(tmp_path):
    async with small_disks(tmp_path, 8 * MIB) as cluster:
        host, disk = cluster["n1"], cluster.meters["n1"]
        await do(host, Put(b"data", bytes(600_000)))
        lease = (await do(host, LeaseGrant(600_000))).revision
        disk.leave(MIB)
        await trio.sleep(4)
        assert not await accepts_puts(host)
        # The other files take 6.1 MiB, but appear smaller while the node's files outgrow the disk.
        figures = r"On n1, \S+ \w+ are free, and the reserve needs .* other files take [56]\.\d MiB"
        assert re.search(figures, (await found(host))[FULL].cause)
        assert await do(host, Put(b"member", b"state", lease))
        disk.filler_bytes = 0
        await trio.sleep(2)
        assert await accepts_puts(host)


async def test_a_small_store_accepts_puts_on_a_disk_that_something_else_fills(tmp_path):
    async with small_disks(tmp_path, LARGE) as cluster:
        host = cluster["n1"]
        for _ in range(20):
            cluster.meters["n1"].leave(0)
            assert await do(host, Put(b"key", bytes(10_000)))
            await trio.sleep(0.5)
        assert FULL not in await found(host)


@pytest.mark.parametrize("others", [LARGE, None], ids=["large", "unknown"])
async def test_one_short_host_stops_nobody_even_as_the_leader(tmp_path, others):
    async with led_by_n1(tmp_path, MIB, others, others) as cluster:
        leader = cluster["n1"]
        for number in range(10):
            assert await do(leader, Put(b"junk/%d" % number, bytes(20_000)))
        await trio.sleep(2)
        assert await accepts_puts(leader)
        findings = await found(leader)
        assert FULL not in findings
        assert "reserve" in findings["disk-low", "n1"].cause


@pytest.mark.long
async def test_a_leader_with_room_refuses_if_the_others_have_none(tmp_path):
    async with led_by_n1(tmp_path, LARGE, SMALL, SMALL) as cluster:
        leader = cluster["n1"]
        await fill(leader)
        assert cluster.meters["n2"].least_free_bytes > 0
        await cluster.crash("n3")
        await trio.sleep(3)
        assert not await accepts_puts(leader)
        await trio.sleep(5)
        assert not await accepts_puts(leader)


@pytest.mark.long
async def test_an_idle_cluster_asks_nobody_for_room(tmp_path, monkeypatch):
    async with small_disks(tmp_path, LARGE, LARGE, LARGE) as cluster:
        await trio.sleep(13)  # the first comparison of the states adds entries
        asked = []
        plain = SpaceGuard.handle_report
        monkeypatch.setattr(SpaceGuard, "handle_report", lambda *a: asked.append(a) or plain(*a))
        await trio.sleep(5)
        assert not asked
        await accepts_puts(await cluster.leader())
        await trio.sleep(2)
        assert len(asked) == 2

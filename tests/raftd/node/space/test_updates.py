"""A full store admits small puts that replace a key, within a room of their own."""

from __future__ import annotations

from itertools import count

import pytest
import trio

from raftd import errors
from raftd.state_machine.kv import commands
from raftd.state_machine.kv.commands import (
    Assign,
    Compare,
    Delete,
    LeaseGrant,
    OnBehalfOfClient,
    Put,
    Transaction,
    Txn,
)
from raftd.state_machine.kv.locks import key_of
from tests.raftd.node.space.disks import MIB, SMALL, accepts_puts, do, fill, small_disks

pytestmark = pytest.mark.usefixtures("autojump_clock")
SYNC = b"/service/shop/sync"


def of_etcd(*operations):
    return OnBehalfOfClient(Transaction((), operations), 0, "client")


async def test_only_small_puts_of_existing_keys_are_admitted_through_any_node(tmp_path):
    async with small_disks(tmp_path, SMALL, SMALL, SMALL) as cluster:
        leader = await cluster.leader()
        await do(leader, Put(SYNC, b"0"))
        await fill(leader)
        for host in cluster.hosts.values():
            assert await do(host, Put(SYNC, b"1"))
            assert await do(host, Txn((Compare(SYNC, "value", "=", b"1"),), (Put(SYNC, b"2"),)))
            assert await do(host, of_etcd(Assign(SYNC, b"3")))
            assert await host.get(SYNC.decode()) == "3"
            assert not await do(host, Put(SYNC, bytes(9000)))
            assert not await do(host, Put(b"new", b""))
            assert not await do(host, Txn((), (Put(SYNC, b""),), (Put(b"new", b""),)))
            assert not await do(host, of_etcd(Assign(b"junk/0", b"", keep_value=True)))


async def test_a_lookup_keeps_the_order_of_a_clients_writes(tmp_path):
    async with small_disks(tmp_path, SMALL, SMALL, SMALL) as cluster:
        leader = await cluster.leader()
        await do(leader, Put(SYNC, b"0"))
        await fill(leader)
        for host in cluster.hosts.values():
            pending = []
            for number in range(4):
                for command in (Put(SYNC, b"%d" % number), Put(b"new", b""), Delete(b"missing")):
                    pending.append(host.node.propose(commands.encode(command), uid=0, timeout=5))
                    await trio.lowlevel.checkpoint()
            await trio.sleep(1)
            assert {type(write.error) for write in pending[1::3]} == {errors.NoSpace}
            del pending[1::3]
            revisions = [commands.decode_result(write.result()).revision for write in pending]
            assert revisions == sorted(revisions)


def repeats_one_key(_number):
    return Put(b"/service/other/0", bytes(500))


def repeats_many_keys(number):
    return Put(b"/service/other/%d" % (number % 200), b"")


def enlarges_many_keys(number):
    return Put(b"/service/other/%d" % (number % 200), bytes(min(8000, 300 + number)))


@pytest.mark.long
@pytest.mark.parametrize("abuse", [repeats_one_key, repeats_many_keys, enlarges_many_keys])
async def test_a_runaway_client_leaves_room_for_other_updates_and_for_locks(tmp_path, abuse):
    async with small_disks(tmp_path, 8 * MIB) as cluster:
        host = cluster["n1"]
        await do(host, Put(SYNC, b"0"))
        await do(host, Txn((), tuple(map(repeats_many_keys, range(200)))))
        await fill(host)
        cluster.meters["n1"].filler_bytes += MIB
        lease = (await do(host, LeaseGrant(3_600_000))).revision
        numbers = count()
        for _ in range(20):
            while await do(host, abuse(next(numbers))):
                pass
            assert await do(host, Put(SYNC, bytes(50)))
            assert await do(host, Put(b"member", bytes(200), lease))
            assert await do(host, Put(key_of(b"lock", lease), b"", lease))
            await trio.sleep(8)
        assert not await accepts_puts(host)
        assert cluster.meters["n1"].least_free_bytes > 0


async def test_updates_never_use_the_room_of_leased_keys(tmp_path):
    async with small_disks(tmp_path, SMALL) as cluster:
        host = cluster["n1"]
        keys = [b"%d/key" % number for number in range(100)]
        await do(host, Txn((), tuple(Put(key, b"") for key in keys)))
        await fill(host)
        admitted = [key for key in keys if await do(host, Put(key, bytes(1000)))]
        assert 0 < len(admitted) < len(keys)
        lease = (await do(host, LeaseGrant(600_000))).revision
        assert await fill(host, b"leased/", 1000, lease) > 5

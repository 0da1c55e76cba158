"""The room of a voter that does not help to commit does not count, and a full voter is no spare."""

from __future__ import annotations

from errno import ENOSPC

import pytest
import trio

from raftd.node.admin.spares import DISK_FULL
from raftd.node.space.ledger import UNLIMITED, Ledger
from raftd.node.space.puts import Tier
from raftd.raft.configuration import Configuration
from raftd.state_machine.kv.commands import LeaseGrant, Put
from raftd.state_machine.kv.locks import key_of
from raftd.storage.disk import DiskFull
from raftd.wire.client_messages import Room
from tests.raftd.api.findings import found
from tests.raftd.node.cluster import until
from tests.raftd.node.faults import failing
from tests.raftd.node.space.disks import (
    LARGE,
    MIB,
    SMALL,
    accepts_puts,
    do,
    fill,
    led_by_n1,
    until_puts_resume,
)
from tests.support import suggested_commands

pytestmark = pytest.mark.usefixtures("autojump_clock")
FULL = ("store-full", "cluster")


async def test_a_stopped_voter_does_not_count_until_it_is_back(tmp_path):
    async with led_by_n1(tmp_path, LARGE, LARGE, SMALL) as cluster:
        leader = cluster["n1"]
        await trio.sleep(2)
        await cluster.crash("n2")
        await fill(leader)
        assert cluster.meters["n3"].least_free_bytes > 0
        cause = (await found(leader))[FULL].cause
        assert "n3 has too little disk space beyond the reserve, and n2 does not respond" in cause
        assert "Start or reconnect n2" in cause
        await cluster.start("n2")
        await until_puts_resume(leader)


@pytest.mark.parametrize("stopped", ["n2", pytest.param("n1", marks=pytest.mark.long)])
async def test_a_failover_works_on_a_voter_that_has_long_used_its_reserve(tmp_path, stopped):
    async with led_by_n1(tmp_path, LARGE, LARGE, 3 * MIB) as cluster:
        host = cluster["n3"]
        lease = (await do(host, LeaseGrant(600_000))).revision
        assert await do(host, Put(b"sync", b"n2"))
        for number in range(30):
            assert await do(host, Put(b"junk/%d" % number, bytes(20_000)))
        await cluster.crash(stopped)
        await trio.sleep(6)
        assert not await accepts_puts(host)
        assert await do(host, Put(key_of(b"lock", lease), b"", lease))
        assert await do(host, Put(b"leader", b"n3", lease))
        assert await do(host, Put(b"sync", b"n3"))


@pytest.mark.long
@pytest.mark.parametrize("fault", ["stalled", "full", "diverged"])
async def test_a_voter_that_responds_but_does_not_help_does_not_count(tmp_path, fault):
    async with led_by_n1(tmp_path, LARGE, LARGE, SMALL) as cluster:
        leader, other = cluster["n1"], cluster["n2"]
        if fault == "stalled":
            other.stalled = trio.Event()
        elif fault == "full":
            failing(other, DiskFull("write", tmp_path, ENOSPC))
        else:
            other.node.core.health.distrust_state("it has diverged")
        await fill(leader)
        assert cluster.meters["n3"].least_free_bytes > 0
        assert "n2 reports a problem" in (await found(leader))[FULL].cause
        if other.stalled is not None:
            other.stalled.set()


@pytest.mark.long
async def test_a_small_store_does_not_fill_the_voter_that_replaces_a_stopped_one(tmp_path):
    async with led_by_n1(tmp_path, LARGE, LARGE, 64 * MIB) as cluster:
        cluster.meters["n3"].leave(2 * MIB)
        await trio.sleep(2)
        await cluster.crash("n2")
        await trio.sleep(13)
        assert await fill(cluster["n1"]) > 0
        assert cluster.meters["n3"].least_free_bytes > 0


@pytest.mark.long
@pytest.mark.parametrize("size", [LARGE, None], ids=["large", "unknown"])
async def test_silence_alone_refuses_and_delays_nothing(tmp_path, size):
    async with led_by_n1(tmp_path, LARGE, MIB, size) as cluster:
        await cluster.crash("n2")
        await accepts_puts(cluster["n1"])
        await trio.sleep(2)
        with trio.fail_after(0.5):
            for number in range(20):
                assert await do(cluster["n1"], Put(b"junk/%d" % number, bytes(20_000)))
        assert not cluster["n1"].node.space.is_short


@pytest.mark.parametrize(
    ("voters", "outgoing", "rooms", "expected"),
    [
        ("abcde", "", {"a": 9, "b": 8, "c": 7, "d": 1}, 7),
        ("abcde", "", {"a": 9, "b": 8, "d": 1}, 1),
        ("abc", "", {"a": 1}, UNLIMITED),
        ("abd", "abc", {"a": 9, "c": 1, "d": 8}, 1),
        ("abd", "abc", {"a": 9, "b": 7, "c": 1}, 7),
    ],
)
def test_the_room_is_that_of_the_best_responding_majority(voters, outgoing, rooms, expected):
    ledger = Ledger()
    for name in {*voters, *outgoing}:
        if name in rooms:
            ledger.record(name, Room(0, rooms[name], 0, 0, 0, is_tight=False), saved_index=0)
        else:
            ledger.record_silence(name)
    members = Configuration(tuple(voters), outgoing_voters=tuple(outgoing))
    assert ledger.level(members, Tier.PUT).room_bytes == expected


async def test_a_voter_without_space_or_inodes_is_no_spare(tmp_path):
    async with led_by_n1(tmp_path, LARGE, LARGE, LARGE) as cluster:
        disk, node = cluster.meters["n3"], cluster["n2"].node
        for free_bytes, free_inodes, is_full in [
            (0, None, True),
            (30 * MIB, None, False),
            (MIB, 1000, True),
            (500 * MIB, 0, True),
            (500 * MIB, 1000, False),
        ]:
            disk.leave(free_bytes)
            disk.free_inodes = free_inodes
            spares = await node.status_view.poll_spares(cluster.names, timeout=1)
            assert spares.excluded == ({"n3": DISK_FULL} if is_full else {})
            status = await node.status(timeout=1)
            assert status.writable
            assert status.must_not_stop == (("n1", "n2") if is_full else ())


async def test_doctor_has_a_remedy_for_a_follower_that_raftd_itself_has_filled(tmp_path):
    async with led_by_n1(tmp_path, LARGE, LARGE, SMALL) as cluster:
        leader, follower = cluster["n1"], cluster["n3"]
        failing(follower, DiskFull("write", tmp_path, ENOSPC))
        assert await accepts_puts(leader)
        await until(lambda: follower.node.core.health.problem is not None)
        cause = (await found(leader))["disk-full", "n3"].cause
        assert "systemctl restart raftd@n3" in cause
        for command in suggested_commands.quoted_in(cause):
            suggested_commands.parse(command.split(), is_complete=True)
        cluster.meters["n3"].leave(0)
        assert "restart" not in (await found(leader))["disk-full", "n3"].cause

"""Snapshots on demand, and the state as it was."""

from __future__ import annotations

import sqlite3
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from raftd.errors import NoSuchState, Refused
from raftd.raft.progress import Mode
from raftd.raft.state import Settings
from tests.raftd.node.cluster import HEARTBEAT_S, Host, running, until
from tests.raftd.node.lagging import grow

SMALL = Settings(
    heartbeat_interval=HEARTBEAT_S,
    tail_bytes=4000,
    max_append_bytes=2000,
    snapshot_chunk_bytes=4096,
)


async def bytes_of(host: Host, at: int | None) -> tuple[int, bytes]:
    async with host.node.state(at) as state:
        data = b""
        while piece := await state.read(len(data), 1000):
            data += piece
        assert len(data) == state.info.size
        return state.info.last_included_index, data


def items(tmp_path: Path, data: bytes) -> dict[str, str]:
    file = tmp_path / "found.db"
    file.write_bytes(data)
    connection = sqlite3.connect(file)
    rows = connection.execute(
        "SELECT items.key, value FROM items JOIN events ON events.id = event"
    ).fetchall()
    connection.close()
    return {key.decode(): value.decode() for key, value in rows}


async def test_a_snapshot_is_taken_on_request(autojump_clock: MockClock, tmp_path: Path) -> None:
    async with running(tmp_path, 1) as cluster:
        leader = await cluster.leader()
        assert leader.node.snapshot_list() == []
        await leader.put("a", "1")
        info = await leader.node.take_snapshot()
        assert info.last_included_index == leader.node.applier.applied_index
        assert leader.node.snapshot_list()[0].sha256 == info.sha256
        again = await leader.node.take_snapshot()
        assert again.last_included_index == info.last_included_index
        index, data = await bytes_of(leader, None)
        assert (index, items(tmp_path, data)) == (info.last_included_index, {"a": "1"})


async def test_a_newer_snapshot_does_not_disturb_a_reader(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """pitfall 62"""
    async with running(tmp_path, 1) as cluster:
        leader = await cluster.leader()
        await leader.put("a", "1")
        await leader.node.take_snapshot()
        async with leader.node.state(None) as state:
            data = await state.read(0, 5000)
            await leader.put("a", "2")
            await leader.node.take_snapshot()
            data += await state.read(5000, 1 << 20)
        assert items(tmp_path, data) == {"a": "1"}


async def test_a_complete_log_can_reproduce_the_state_at_every_index(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path, 1) as cluster:
        leader = await cluster.leader()
        for number in range(5):
            await leader.put("counter", str(number))
            await leader.put(f"key{number}", "x")
        await leader.node.take_snapshot()
        await leader.put("counter", "last")
        for number in range(5):
            found = items(tmp_path, (await bytes_of(leader, 3 + 2 * number))[1])
            assert found == {"counter": str(number), **{f"key{n}": "x" for n in range(number)}}
        last = leader.node.applier.applied_index
        assert items(tmp_path, (await bytes_of(leader, last))[1])["counter"] == "last"
        assert await leader.get("counter") == "last", "the running store is another one"
        assert [each.name for each in (leader.directory / "snapshots").glob("*.tmp")] == []
        assert not list((leader.directory / "state").glob("scratch*"))
        with pytest.raises(NoSuchState) as raised:
            await bytes_of(leader, last + 1)
        assert (raised.value.first_index, raised.value.last_index) == (1, last)


async def test_states_before_the_snapshot_are_unavailable_after_a_compaction(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(
        tmp_path, 1, raft=SMALL, segment_bytes=8192, snapshot_log_bytes=32_768
    ) as cluster:
        leader = await cluster.leader()
        await grow(leader, 300)
        await trio.sleep(1)
        end = leader.disk.snapshot.last_included_index
        await leader.put("behind", "the snapshot")
        assert leader.node.core.state.log.first_index > 1
        with pytest.raises(NoSuchState) as raised:
            await bytes_of(leader, end - 1)
        assert raised.value.first_index == end
        assert len(items(tmp_path, (await bytes_of(leader, end))[1])) == end - 2
        assert len(items(tmp_path, (await bytes_of(leader, end + 1))[1])) == end - 1


@pytest.mark.long
async def test_a_tail_stays_for_followers_that_are_a_little_behind(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """pitfall 57"""
    first = []
    for tail_bytes in (0, 40_000, 1 << 30):
        async with running(
            tmp_path / str(tail_bytes),
            1,
            raft=SMALL,
            segment_bytes=8192,
            log_tail_bytes=tail_bytes,
        ) as cluster:
            leader = await cluster.leader()
            await grow(leader, 200)
            await leader.node.take_snapshot()
            first.append(leader.disk.first_index)
            assert leader.disk.used_bytes >= min(tail_bytes, 100_000)
            assert leader.node.core.state.log.first_index >= leader.disk.first_index
    assert first[0] > first[1] > first[2] == 1


async def test_a_snapshot_is_refused_before_the_first_entry_is_applied(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path, started=("n1",)) as cluster:
        await trio.sleep(10)
        assert cluster["n1"].node.applier.applied_index == 0
        with pytest.raises(Refused, match="no entry has been applied yet"):
            await cluster["n1"].node.take_snapshot()


@pytest.mark.long
async def test_a_dead_follower_does_not_let_the_log_grow(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """pitfall 59: it needs a snapshot, does not answer, and newer ones are taken all the same."""
    async with running(
        tmp_path, raft=SMALL, segment_bytes=8192, snapshot_log_bytes=32_768
    ) as cluster:
        leader = await cluster.leader()
        dead = next(name for name in cluster.names if name != leader.name)
        await cluster.crash(dead)
        await grow(leader, 300)
        progress = leader.node.core.state.progress[dead]
        await until(lambda: progress.mode is Mode.SNAPSHOT)
        before = leader.disk.snapshot.last_included_index
        await grow(leader, 300)
        await trio.sleep(5)
        assert leader.disk.snapshot.last_included_index > before
        assert leader.disk.used_bytes < 3 * 32_768
        await cluster.start(dead)
        last = leader.node.core.state.log.last_index
        await until(lambda: cluster[dead].node.applier.applied_index >= last)

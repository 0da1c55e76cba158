"""A running node reports corrupt files, and repairs them if its state can replace them."""

from __future__ import annotations

import pytest

from raftd.errors import CallFailed, Refused
from raftd.node.integrity import monitor
from raftd.state_machine import database
from tests.raftd.node.cluster import Held, Host, running, until
from tests.raftd.node.damage import corrupt_value, flip, repairs, small, verify
from tests.raftd.node.lagging import SMALL, caught_up, grow


async def cause(host: Host) -> str:
    """Return the cause of the node's finding `next-start-fails`, or an empty string."""
    status = await host.node.status(timeout=1)
    for finding in status.findings:
        if (finding.code, finding.subject) == ("next-start-fails", host.name):
            assert finding.blocks_reboot
            assert finding.never_muted
            assert host.name in status.must_not_stop
            return finding.cause
    return ""


async def restart_without_state(host: Host) -> None:
    await host.cluster.crash(host.name)
    (host.directory / "state/kv.db").unlink()
    await host.cluster.start(host.name)


@pytest.mark.parametrize("later_writes", [0, 20], ids=["active", "sealed"])
async def test_a_corrupt_segment_is_replaced_by_a_snapshot(
    autojump_clock, tmp_path, later_writes
) -> None:
    async with small(tmp_path, 1) as cluster:
        host = await cluster.leader()
        await host.put("early", "a value to damage")
        await grow(host, later_writes)
        assert (await verify(host)).damage == ()
        path = corrupt_value(host, "a value to damage")
        result = await verify(host)
        assert [damage.file for damage in result.damage] == [str(path)]
        assert (result.repaired, result.why_not_repaired) == (True, None)
        assert not path.exists()
        assert await cause(host) == ""
        assert [result.kept_in in text for text in repairs(host)] == [True]
        await restart_without_state(host)
        assert await host.get("early", timeout=30) == "a value to damage"


async def test_damage_that_a_read_finds_is_reported_until_it_is_verified_again(
    autojump_clock, tmp_path
) -> None:
    async with small(tmp_path, 1) as cluster:
        host = await cluster.leader()
        index = (await host.put("early", "a value to damage")).revision
        await grow(host, 20)
        path = corrupt_value(host, "a value to damage")
        compaction = Held(host, "compact")
        with pytest.raises(Refused, match="log is corrupt"):
            await host.node.log_entry(index)
        await compaction.reached.wait()
        last_verification = Held(host, "step")
        compaction.release()
        await last_verification.reached.wait()
        assert not path.exists()
        assert "is repairing" in await cause(host)
        last_verification.release()
        await until(lambda: repairs(host))
        assert await cause(host) == ""


async def test_the_node_verifies_its_files_without_a_request(
    autojump_clock, tmp_path, monkeypatch
) -> None:
    monkeypatch.setattr(monitor, "INTERVAL_S", 3.0)
    async with small(tmp_path, 1) as cluster:
        host = await cluster.leader()
        for count in (1, 2):
            await host.put("key", f"value {count}")
            corrupt_value(host, f"value {count}")
            await until(lambda count=count: len(repairs(host)) == count)


async def test_a_diverged_node_only_reports(autojump_clock, tmp_path) -> None:
    async with small(tmp_path, 1) as cluster:
        host = await cluster.leader()
        await host.put("early", "a value to damage")
        await host.node.take_snapshot()
        path = corrupt_value(host, "a value to damage")
        host.node.core.health.distrust_state("its state differs")
        result = await verify(host)
        assert not result.repaired
        assert "diverged" in result.why_not_repaired
        assert "diverged" in await cause(host)
        assert path.exists()
        assert host.node.core.health.rank == 0
        host.node.core.health.trust_state()
        await until(lambda: repairs(host))
        assert host.node.core.health.rank == 1


async def test_a_node_with_a_corrupt_state_only_reports_and_keeps_all_files(
    autojump_clock, tmp_path
) -> None:
    async with small(tmp_path, 1) as cluster:
        host = await cluster.leader()
        await host.put("early", "a value to damage")
        await grow(host, 20)
        state = host.directory / "state/kv.db"
        host.store.flush()
        database.checkpoint(state)
        with state.open("r+b") as file:
            file.seek(state.stat().st_size - 4096)
            file.write(b"\xff" * 4096)
        path = corrupt_value(host, "a value to damage")
        result = await verify(host)
        assert "its state is corrupt too" in result.why_not_repaired
        assert (path.exists(), state.exists(), host.error) == (True, True, None)
        assert host.disk.snapshot_file is None


async def test_entries_that_are_not_applied_are_never_discarded(autojump_clock, tmp_path) -> None:
    async with small(tmp_path) as cluster:
        leader = await cluster.leader()
        await leader.put("early", "a value to damage")
        for follower in await cluster.followers():
            await cluster.crash(follower.name)
        with pytest.raises(CallFailed):
            await leader.put("late", "uncommitted", timeout=0.2)
        path = corrupt_value(leader, "a value to damage")
        last_index = leader.disk.last_index
        result = await verify(leader)
        assert "must first apply" in result.why_not_repaired
        assert path.exists()
        assert leader.disk.read(last_index, last_index, 1000)


@pytest.mark.long
async def test_a_leader_commits_through_a_follower_that_needs_a_corrupt_entry(
    autojump_clock, tmp_path
) -> None:
    """The segment has entries that cannot be committed before that follower has caught up."""
    async with running(tmp_path, raft=SMALL, started=("n1", "n2")) as cluster:
        leader = await cluster.leader()
        await leader.put("early", "a value to damage")
        await grow(leader, 20)
        path = corrupt_value(leader, "a value to damage")
        await cluster.crash("n1" if leader.name == "n2" else "n2")
        with pytest.raises(CallFailed):
            await leader.put("late", "uncommitted", timeout=0.2)
        await cluster.start("n3")
        await until(lambda: repairs(leader))
        assert await cluster["n3"].get("early", timeout=30) == "a value to damage"
        assert (path.exists(), leader.error) == (False, None)


@pytest.mark.long
async def test_a_leader_replaces_a_corrupt_snapshot_that_a_follower_needs(
    autojump_clock, tmp_path
) -> None:
    async with small(tmp_path, started=("n1", "n2")) as cluster:
        leader = await cluster.leader()
        await grow(leader, 40)
        await leader.node.take_snapshot()
        flip(leader.disk.snapshot_file, 5000)
        await cluster.start("n3")
        await caught_up(cluster, leader, "n3")
        assert await cluster["n3"].get("k0", stale=True) == "v" * 500
        await until(lambda: repairs(leader))


@pytest.mark.parametrize("suffix", [".snap", ".meta"])
async def test_an_idle_follower_replaces_its_corrupt_snapshot(
    autojump_clock, tmp_path, suffix
) -> None:
    async with small(tmp_path, 2) as cluster:
        leader = await cluster.leader()
        await leader.put("key", "value")
        (follower,) = await cluster.followers()
        await caught_up(cluster, leader, follower.name)
        before = await follower.node.take_snapshot()
        flip(follower.disk.snapshot_file.with_suffix(suffix), 50)
        assert (await verify(follower)).repaired
        assert follower.disk.snapshot.last_included_index > before.last_included_index


@pytest.mark.parametrize("is_replayed", [False, True])
async def test_a_corrupt_snapshot_is_never_handed_out(
    autojump_clock, tmp_path, is_replayed
) -> None:
    async with small(tmp_path, 1) as cluster:
        host = await cluster.leader()
        await host.put("key", "a value to damage")
        snapshot = await host.node.take_snapshot()
        file = host.disk.snapshot_file
        flip(file, file.read_bytes().index(b"a value to damage"))

        async def fetch(at):
            async with host.node.state(at) as state:
                return await state.read(0, state.info.size)

        with pytest.raises(Refused, match="checksum mismatch"):
            await fetch(snapshot.last_included_index if is_replayed else None)
        await until(lambda: repairs(host))
        assert b"a value to damage" in await fetch(None)


async def test_a_backup_works_while_a_corrupt_snapshot_cannot_be_replaced(
    autojump_clock, tmp_path
) -> None:
    async with small(tmp_path, 2) as cluster:
        leader = await cluster.leader()
        await leader.put("key", "a value to damage")
        (follower,) = await cluster.followers()
        await cluster.crash(follower.name)
        await leader.node.take_snapshot()
        file = leader.disk.snapshot_file
        flip(file, file.read_bytes().index(b"a value to damage"))
        assert "needs a write" in (await verify(leader)).why_not_repaired
        assert "is corrupt" in (await leader.node.take_snapshot()).why_not_stored
        async with leader.node.state(None) as state:
            assert b"a value to damage" in await state.read(0, state.info.size)


async def test_a_backup_notices_a_corrupt_snapshot_before_sending_it(
    autojump_clock, tmp_path
) -> None:
    async with small(tmp_path, 1) as cluster:
        host = await cluster.leader()
        await host.put("key", "a value to damage")
        await host.node.take_snapshot()
        file = host.disk.snapshot_file
        flip(file, file.read_bytes().index(b"a value to damage"))
        await host.node.take_snapshot()
        async with host.node.state(None) as state:
            assert b"a value to damage" in await state.read(0, state.info.size)
        await until(lambda: repairs(host))

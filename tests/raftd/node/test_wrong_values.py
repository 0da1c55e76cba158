"""A repair trusts the state only as far as the other members confirm it."""

from pathlib import Path

import pytest
import trio

from raftd.errors import Refused
from raftd.raft.messages import InstallSnapshotRequest
from raftd.raft.state import Role
from raftd.state_machine import features
from raftd.storage import backup
from tests.raftd.node.cluster import until
from tests.raftd.node.damage import corrupt_value, flip, repairs, small, verify
from tests.raftd.node.lagging import caught_up, grow

RIGHT, WRONG = "amount=1000", "amount=0000"


async def prepared(cluster):
    """Return the hosts, the leader first, when all of them have the right value."""
    leader = await cluster.leader()
    await until(lambda: leader.node.feature_level == features.SUPPORTED)
    await leader.put("balance", RIGHT)
    await leader.put("other", "another entry")
    followers = await cluster.followers()
    for follower in followers:
        await caught_up(cluster, leader, follower.name)
    return [leader, *followers]


def change_value(host):
    host.store.flush()
    update = "UPDATE events SET value = ? WHERE value = ?"
    host.store._writer.execute(update, (WRONG.encode(), RIGHT.encode()))


def kept_files(host):
    return sorted(host.directory.glob("set-aside-*/*"))


def contains(file, value):
    return value.encode() in file.read_bytes()


async def first_chunk(host):
    """Return the first request with which the leader would send its snapshot, or None."""
    snapshot = host.disk.snapshot
    request = InstallSnapshotRequest(
        request_id=1,
        term=1,
        last_included_index=snapshot.last_included_index,
        last_included_term=snapshot.last_included_term,
        configuration=snapshot.configuration,
        size=snapshot.size,
        checksum=snapshot.checksum,
        offset=0,
    )
    return await host.node.snapshots.fill("a follower", request)


async def causes(host, code):
    status = await host.node.status(timeout=1)
    return {each.subject: each.cause for each in status.findings if each.code == code}


@pytest.mark.parametrize("position", [0, 1], ids=["leader", "follower"])
async def test_a_confirmed_state_replaces_the_files(autojump_clock, tmp_path, position):
    async with small(tmp_path) as cluster:
        host = (await prepared(cluster))[position]
        corrupt_value(host, "another entry")
        result = await verify(host)
        assert (result.repaired, result.kept_in, kept_files(host)) == (True, None, [])
        assert host.node.core.health.rank == 1


@pytest.mark.parametrize("position", [0, 1], ids=["leader", "follower"])
async def test_an_outvoted_node_keeps_its_log_until_it_is_reseeded(
    autojump_clock, tmp_path, position
):
    async with small(tmp_path) as cluster:
        host = (await prepared(cluster))[position]
        change_value(host)
        segment = corrupt_value(host, "another entry")
        assert "diverged" in str((await verify(host)).why_not_repaired)
        assert (segment.exists(), host.disk.snapshot_file) == (True, None)
        with pytest.raises(Refused, match="use another node"):
            await host.get("balance")
        await until(lambda: host.role is not Role.LEADER and host.node.core.state.leader)
        saved = Path((await host.node.reseed()).saved_in)
        assert backup.verify(saved).is_marked_stale
        assert contains(saved, WRONG)
        assert "diverged" not in str(host.node.core.health.unrepaired)
        await until(lambda: repairs(host))
        assert await host.get("balance") == RIGHT


async def test_a_disputed_leader_hands_over_and_sends_no_snapshot(autojump_clock, tmp_path):
    async with small(tmp_path) as cluster:
        bad, good, away = await prepared(cluster)
        await cluster.crash(away.name)
        await grow(bad, 40)
        await trio.sleep(3)  # until the leader no longer keeps the log for that follower
        change_value(bad)
        snapshot = await bad.node.take_snapshot()
        assert bad.disk.first_index > 10
        await bad.put("late", "a late entry")
        segment = corrupt_value(bad, "a late entry")
        assert await first_chunk(bad) is not None
        assert not (await verify(bad)).repaired
        assert segment.exists()
        with pytest.raises(Refused, match="diverged"):
            await bad.node.take_snapshot()
        assert bad.disk.snapshot.last_included_index == snapshot.last_included_index
        assert await first_chunk(bad) is None
        await until(lambda: good.role is Role.LEADER)
        await cluster.start(away.name)
        await caught_up(cluster, good, away.name)
        assert await away.get("balance") == RIGHT
        await until(lambda: bad.node.core.health.wrong_state)
        assert list(await causes(good, "state-diverged")) == [bad.name]


async def test_silence_does_not_end_a_dispute(autojump_clock, tmp_path):
    async with small(tmp_path, 2) as cluster:
        good, bad = await prepared(cluster)
        change_value(bad)
        segment = corrupt_value(bad, "another entry")
        await verify(bad)
        assert good.name in (await causes(good, "state-diverged"))[bad.name]
        await cluster.crash(good.name)
        assert not (await verify(bad)).repaired
        assert segment.exists()


@pytest.mark.long
async def test_a_dispute_ends_when_the_third_voter_confirms_the_state(autojump_clock, tmp_path):
    async with small(tmp_path) as cluster:
        right, wrong, away = await prepared(cluster)
        await cluster.crash(away.name)
        change_value(wrong)
        corrupt_value(right, "another entry")
        assert not (await verify(right)).repaired
        await cluster.start(away.name)
        await until(lambda: repairs(right) and wrong.node.core.health.wrong_state)
        assert list(await causes(away, "state-diverged")) == [wrong.name]
        assert (right.node.core.health.rank, kept_files(right)) == (1, [])


async def test_a_single_node_keeps_the_files_that_it_replaces(autojump_clock, tmp_path):
    async with small(tmp_path, 1) as cluster:
        (host,) = await prepared(cluster)
        await host.node.take_snapshot()
        await host.put("late", "a late entry")
        snapshot = host.disk.snapshot_file
        change_value(host)
        segment = corrupt_value(host, "a late entry")
        result = await verify(host)
        assert result.repaired
        assert result.kept_in in repairs(host)[0]
        for file in (snapshot, segment):
            assert not file.exists()
            assert contains(Path(result.kept_in, file.name), RIGHT)
        await cluster.crash(host.name)
        await cluster.start(host.name)
        assert len(kept_files(host)) == 3


@pytest.mark.long
async def test_a_repair_without_a_quorum_is_compared_later(autojump_clock, tmp_path):
    async with small(tmp_path) as cluster:
        bad, *others = await prepared(cluster)
        for host in others:
            await cluster.crash(host.name)
        change_value(bad)
        corrupt_value(bad, "another entry")
        result = await verify(bad)
        assert result.repaired
        assert any(contains(file, RIGHT) for file in kept_files(bad))
        assert bad.node.core.health.rank == 0
        await cluster.start(*(host.name for host in others))
        await until(lambda: bad.node.core.health.wrong_state)
        assert [await host.get("balance") for host in others] == [RIGHT, RIGHT]


async def test_a_repair_that_cannot_keep_the_files_deletes_nothing(
    autojump_clock, tmp_path, monkeypatch
):
    def link(*_):
        raise OSError(28, "No space left on device")

    async with small(tmp_path, 1) as cluster:
        (host,) = await prepared(cluster)
        await host.node.take_snapshot()
        snapshot = host.disk.snapshot_file
        flip(snapshot, 5000)
        monkeypatch.setattr(host.disk._files, "link", link)
        assert "No space left" in (await verify(host)).why_not_repaired
        assert snapshot.exists()


async def test_a_reseed_that_cannot_save_the_state_changes_nothing(
    autojump_clock, tmp_path, monkeypatch
):
    def link(*_):
        raise OSError(28, "No space left on device")

    async with small(tmp_path, 2) as cluster:
        _, host = await prepared(cluster)
        change_value(host)
        monkeypatch.setattr(host.disk._files, "link", link)
        with pytest.raises(Refused, match="cannot save this node's state"):
            await host.node.reseed()
        assert await host.get("balance") == WRONG
        assert not list((host.directory / "snapshots").iterdir())


async def test_a_copy_of_an_unconfirmed_state_does_not_outvote_the_right_node(
    autojump_clock, tmp_path
):
    async with small(tmp_path) as cluster:
        bad, good, lagging = await prepared(cluster)
        await cluster.crash(lagging.name)
        await bad.put("late", "a late entry")
        await caught_up(cluster, bad, good.name)
        await cluster.crash(good.name)
        change_value(bad)
        corrupt_value(bad, "a late entry")
        assert (await verify(bad)).repaired
        await cluster.start(lagging.name)
        await until(lambda: lagging.role is Role.LEADER)
        await trio.sleep(10)  # The two nodes compare their tables.
        await cluster.start(good.name)
        await until(lambda: bad.node.core.health.disputed_by)
        await trio.sleep(2 * bad.node.core.settings.check_interval)
        assert list(await causes(good, "state-diverged")) == [bad.name]
        assert await good.get("balance") == RIGHT
        with pytest.raises(Refused, match="corrupt"):
            await good.node.transfer_leadership(bad.name, timeout=5)

        await good.node.transfer_leadership(good.name, timeout=5)
        await until(lambda: bad.node.core.state.leader == good.name)
        await bad.node.reseed()
        await until(lambda: lagging.node.core.health.wrong_state)
        await lagging.node.reseed()
        assert [await host.get("balance") for host in (bad, good, lagging)] == [RIGHT] * 3


@pytest.mark.long
async def test_a_verification_during_a_repair_names_the_kept_files(autojump_clock, tmp_path):
    async with small(tmp_path) as cluster:
        bad, *others = await prepared(cluster)
        for host in others:
            await cluster.crash(host.name)
        corrupt_value(bad, "another entry")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(verify, bad)
            await trio.sleep(1)
            result = await verify(bad)
        assert Path(result.kept_in) == kept_files(bad)[0].parent

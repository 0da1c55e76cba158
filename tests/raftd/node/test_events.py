"""What nodes record under faults, what raftctl concludes from it, and the file that keeps it."""

from __future__ import annotations

import random

import pytest
import trio

from raftctl.diagnosis.explain.leaders import changes
from raftctl.diagnosis.explain.records import Records
from raftd.node.admin import speeds
from raftd.node.events.file import FILE_BYTES, MAX_EVENTS, SLOT_BYTES, EventFile
from raftd.node.events.recorder import MAX_REPEATS
from raftd.raft.messages import AppendEntriesRequest
from raftd.reports import RecordedEvent
from tests.raftd.node.cluster import running
from tests.raftd.node.membership import add


async def last_change(host):
    await trio.sleep(5)
    return changes(Records(await host.node.events(1)))[-1]


async def test_partition_is_named_only_with_the_records_of_both_sides(tmp_path, autojump_clock):
    async with running(tmp_path) as cluster:
        old, (one, two) = await cluster.leader(), await cluster.followers()
        old.clock_error, one.clock_error = 3600, -3600
        cluster.network.isolate(old.name, [one.name, two.name])
        assert (await last_change(one)).cause.code == "silent"
        alone = await last_change(old)
        assert (alone.leader, alone.cause.code) == (None, "no-quorum")
        cluster.network.heal()
        change = await last_change(old)
        assert (change.previous, change.cause.code) == (old.name, "partition")
        assert 1000 <= change.no_writes_ms < 5000
        assert one.node.recorder.unplanned_elections(60) == 1
        assert one.node.recorder.unplanned_elections(1) == 0


async def test_an_early_election_is_unplanned_for_voters_and_learners(tmp_path, autojump_clock):
    async with running(tmp_path) as cluster:
        await add(cluster, "n4", voter=False)
        old, others = await cluster.leader(), await cluster.followers()
        await cluster.crash(old.name)
        for host in others:
            host.node.core.raft.peer_exited(old.name)
        change = await last_change(others[0])
        assert (change.previous, change.cause.code) == (old.name, "silent")
        assert change.no_writes_ms < 1000
        assert [host.node.recorder.unplanned_elections(60) for host in others] == [1, 1, 1]


async def test_crashed_followers_are_not_reported_as_a_partition(tmp_path, autojump_clock):
    async with running(tmp_path) as cluster:
        old, followers = await cluster.leader(), await cluster.followers()
        for host in followers:
            await cluster.crash(host.name)
        await trio.sleep(20)
        for host in followers:
            kept = host.node.recorder.events
            await cluster.start(host.name)
            host.node.recorder.events.extend(kept)
            host.node.recorder.started("")
        change = await last_change(old)
        assert change.cause.code == "no-quorum"
        assert change.cause.text.count("was killed or crashed") == 2
        assert change.no_writes_ms >= 20_000


async def test_a_partitioned_leader_does_not_report_its_own_absence(tmp_path, autojump_clock):
    async with running(tmp_path) as cluster:
        old = await cluster.leader()
        followers = await cluster.followers()
        cluster.network.isolate(old.name, cluster.names)
        for host in followers:
            await cluster.crash(host.name)
            await cluster.start(host.name)
        await trio.sleep(20)
        cluster.network.heal()
        change = await last_change(old)
        assert (change.previous, change.no_writes_ms) == (old.name, None)


@pytest.mark.parametrize(
    "seed", [*range(2), *(pytest.param(n, marks=pytest.mark.long) for n in range(2, 20))]
)
async def test_delayed_heartbeats_do_not_shorten_a_write_outage(tmp_path, autojump_clock, seed):
    outage_s = random.Random(seed).uniform(1.6, 4)
    async with running(tmp_path) as cluster:
        old = await cluster.leader()
        followers = await cluster.followers()
        await trio.sleep(1)
        heartbeat = AppendEntriesRequest(old.node.core.state.current_term, 0, 0, 0, 0)
        for name in cluster.names:
            cluster.network.isolate(name, cluster.names)
        await trio.sleep(outage_s)
        for host in followers:
            host.node.core.raft.receive(old.name, heartbeat)
        await trio.sleep(0.01)
        cluster.network.heal()
        change = await last_change(old)
        assert change.previous == old.name
        if outage_s > 2:  # All followers had noticed the outage.
            assert change.no_writes_ms >= outage_s * 1000
        else:
            assert change.no_writes_ms is None or change.no_writes_ms > 500


async def test_a_pause_is_not_reported_as_a_partition(tmp_path, autojump_clock):
    async with running(tmp_path) as cluster:
        old = await cluster.leader()
        old.node.recorder.started("")
        old.node.recorder.events.pop()
        cluster.network.isolate(old.name, cluster.names)
        await trio.sleep(0.05)
        autojump_clock.jump(10)
        await trio.sleep(3)
        cluster.network.heal()
        assert (await last_change(old)).cause.code == "frozen"


@pytest.mark.parametrize(
    "code", ["transfer", "drained", pytest.param("priority", marks=pytest.mark.long)]
)
async def test_planned_leader_changes_are_recorded_with_their_cause(tmp_path, code, autojump_clock):
    async with running(tmp_path) as cluster:
        old, (one, _) = await cluster.leader(), await cluster.followers()
        if code == "transfer":
            await one.node.transfer_leadership(None, timeout=5)
        elif code == "drained":
            await old.node.drain(None, drained=True, force=False, timeout=5)
        else:
            one.node.core.health.priority = 9
            await trio.sleep(45)
        assert (await last_change(one)).cause.code == code
        for host in cluster.hosts.values():
            assert host.node.recorder.elections["transfer"] == 1
            assert host.node.recorder.unplanned_elections(600) == 0
        await cluster.crash(old.name)
        assert (await last_change(one)).cause.code == "handed-over"


async def test_stalled_disk_is_named_while_the_write_lasts_and_after(tmp_path, autojump_clock):
    async with running(tmp_path) as cluster:
        old, (one, _) = await cluster.leader(), await cluster.followers()
        old.stalled = trio.Event()
        await one.put("key", "value")
        assert (await last_change(one)).cause.code == "disk-slow"
        old.stalled.set()
        assert (await last_change(one)).cause.text.endswith("took 5.0 s")


@pytest.mark.long
async def test_flapping_follower_neither_blames_the_leader_nor_fills_the_record(
    tmp_path, autojump_clock
):
    async with running(tmp_path) as cluster:
        one, _ = await cluster.followers()
        cluster.network.isolate(one.name, cluster.names)
        assert (await last_change(one)).cause.nodes == ()
        for _ in range(MAX_REPEATS + 2):
            cluster.network.isolate(one.name, cluster.names)
            await trio.sleep(2.1)
            cluster.network.heal()
            await trio.sleep(0.5)
        assert (await last_change(one)).previous is None
        assert len(one.node.recorder.events) == 1 + 2 * MAX_REPEATS


def test_file_keeps_the_newest_events_and_survives_damage(tmp_path):
    file = EventFile(tmp_path / "events", b"ids")
    assert file.read() == []
    events = [(number, RecordedEvent("leader", 1, number)) for number in (0, 1, 2, MAX_EVENTS)]
    file.write(events)
    assert file.read() == events[1:]
    assert EventFile(file.path, b"other ids").read() == []
    data = bytearray(file.path.read_bytes())
    assert len(data) == FILE_BYTES
    data[SLOT_BYTES + 5] ^= 1
    file.path.write_bytes(data[: 3 * SLOT_BYTES + 7])
    assert file.read() == events[2:]
    file.write([(MAX_EVENTS + 1, RecordedEvent("failed", 1, 1, text="\N{SNOWMAN}" * 200))])
    assert [event.kind for _, event in file.read()] == ["leader", "leader", "failed"]


async def test_a_leader_that_is_undrained_during_the_search_for_a_successor_stays(
    autojump_clock, tmp_path, monkeypatch
):
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        followers = await cluster.followers()
        measure = speeds.measure

        async def undrain_and_measure(*arguments):
            await leader.node.drain(None, drained=False, force=False, timeout=1)
            return await measure(*arguments)

        for host in (*followers, leader):
            await host.node.drain(None, drained=True, force=True, timeout=1)
        monkeypatch.setattr(speeds, "measure", undrain_and_measure)
        await followers[0].node.drain(None, drained=False, force=False, timeout=1)
        await trio.sleep(10)
        assert not leader.node.core.disk.standing.drained
        assert await cluster.leader() is leader

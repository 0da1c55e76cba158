"""Linearizable reads of a follower: none sees less than what was acknowledged before it began."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from raftd.errors import NoQuorum
from raftd.node.applying import applier
from raftd.node.peers.peers import AnyMessage
from raftd.node.requests.queries import MAX_IN_PLACE_BYTES, SLICE_READS
from raftd.raft.messages import AppendEntriesRequest
from raftd.state_machine.kv import commands, queries
from raftd.wire.client_messages import ReadIndexRequest, ReadIndexResponse
from tests.raftd.node.cluster import Held, Port, Weather, running, until
from tests.raftd.node.faults import hold


def is_entries(message: AnyMessage) -> bool:
    return isinstance(message, AppendEntriesRequest)


def is_read_index(message: AnyMessage) -> bool:
    return isinstance(message, ReadIndexResponse)


async def test_a_read_that_comes_during_a_round_waits_for_the_next(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """That round's index may be older than the read."""
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        await leader.put("a", "1")
        follower = (await cluster.followers())[0]
        await until(lambda: follower.node.applier.applied_index >= 3)
        found: list[str | None] = []

        async def get() -> None:
            found.append(await follower.get("a"))

        hears_of_index = hold(cluster, leader, is_read_index, answers=True)
        hears_of_entries = hold(cluster, follower, is_entries)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(get)
            await trio.sleep(0.01)
            await leader.put("a", "2")
            nursery.start_soon(get)
            await trio.sleep(0.01)
            hears_of_index.set()
            await trio.sleep(0.01)
            assert found == ["1"]
            hears_of_entries.set()
        assert found == ["1", "2"]


async def test_a_leader_that_nobody_follows_any_more_gives_no_read_index(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """It does not know yet: another one may have been elected, and have taken writes."""
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        await leader.put("a", "1")
        followers = await cluster.followers()
        for follower in followers:
            hold(cluster, follower, is_entries)
        await trio.sleep(0.01)
        request = ReadIndexRequest(50)
        answer = await followers[0].node.peers.call(leader.name, request, 1)
        assert isinstance(answer, ReadIndexResponse)
        assert answer.index is None
        with pytest.raises(NoQuorum):
            await leader.get("a", timeout=0.02)


async def test_reads_in_the_event_loop_are_limited_in_bytes(
    autojump_clock: MockClock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running(tmp_path, 1) as cluster:
        host = await cluster.leader()
        await host.put("large", "v" * 500_000)
        in_place = 0
        read_now = host.store.read_now

        def counted(query: bytes) -> bytes:
            nonlocal in_place
            in_place += b"large" in query  # The node also reads its leases.
            return read_now(query)

        monkeypatch.setattr(host.store, "read_now", counted)
        async with trio.open_nursery() as nursery:
            for _ in range(100):
                nursery.start_soon(host.get, "large")
        assert in_place == MAX_IN_PLACE_BYTES // 500_000 + 1


class Threads(Weather):
    """How many answer reads at a time."""

    def __init__(self) -> None:
        self.now = self.most = 0

    async def work(self, name: str) -> None:
        if name == "_answers_of":
            self.now += 1
            self.most = max(self.most, self.now)
            await trio.sleep(0.01)
            self.now -= 1


async def test_reads_that_come_together_take_one_thread(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """Several would only wait for each other. What comes while it is at work has another."""
    threads = Threads()
    async with running(tmp_path, 1, weather=threads) as cluster:
        host = await cluster.leader()
        await host.put("a", "1")
        async with trio.open_nursery() as nursery:
            for _ in range(SLICE_READS):
                nursery.start_soon(host.get, "a")
            await trio.sleep(0.005)
            assert threads.most == 1
            for _ in range(SLICE_READS):
                nursery.start_soon(host.get, "a")
        assert threads.most == 2


async def test_a_read_waits_while_an_older_state_replaces_the_one_it_needs(
    autojump_clock: MockClock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """`raftctl reseed` copies the leader's state while more entries are applied."""
    monkeypatch.setattr(applier, "MAX_IN_PLACE", 0)  # a thread applies all entries
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        await leader.put("a", "old")
        follower = (await cluster.followers())[0]
        copied = Held(follower, "adopt_snapshot")
        found: list[bytes] = []

        async def read() -> None:
            query = commands.encode(commands.Range(b"a"))  # a thread answers it
            answer = await follower.node.read(query, stale=False, timeout=60)
            found.extend(item.value for item in queries.decode_items(answer).items)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(follower.node.reseed)
            await copied.reached.wait()
            await leader.put("a", "new")
            await until(
                lambda: follower.node.applier.applied_index == leader.node.applier.applied_index
            )
            reading, applying = Held(follower, "_answers_of"), Held(follower, "apply_entries")
            nursery.start_soon(read)
            await reading.reached.wait()
            copied.release()
            await applying.reached.wait()
            reading.release()
            await trio.sleep(1)
            applying.release()
        assert found == [b"new"]


async def test_a_follower_that_cannot_call_the_leader_does_not_blame_it(
    autojump_clock, tmp_path, monkeypatch
):
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        follower, _ = await cluster.followers()
        cluster.network.blocked.add((follower.name, leader.name))
        monkeypatch.setattr(Port, "trouble_with", lambda port, name: "connection refused")
        with pytest.raises(NoQuorum, match=r"cannot reach its leader, .*connection refused"):
            await follower.get("a")

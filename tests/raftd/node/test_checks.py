"""The comparison of the nodes' states: a diverged node notices, reports it, and can be reseeded."""

from __future__ import annotations

import hashlib
import shutil
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from errno import EMFILE
from functools import partial
from pathlib import Path

import msgspec
import pytest
import trio
from trio.testing import MockClock

from raftd.errors import Refused
from raftd.raft.log import EntryType
from raftd.raft.state import Role, Settings
from raftd.state_machine import features
from raftd.state_machine.state_hash import Context, context_of
from raftd.storage.directory import NodeDocument
from raftd.wire.client_messages import FetchRequest, FetchResponse
from tests.raftd.node.cluster import HEARTBEAT_S, Cluster, Host, running, until
from tests.raftd.node.lagging import grow

pytestmark = pytest.mark.long

SMALL = Settings(
    heartbeat_interval=HEARTBEAT_S,
    tail_bytes=4000,
    max_append_bytes=20_000,
    snapshot_chunk_bytes=4096,
)


def context(host: Host) -> Context:
    return context_of(host.store)


async def checked(cluster: Cluster, *but: str) -> None:
    """Everything that was written has been checked on all nodes."""
    leader = await cluster.leader()
    hosts = [host for name, host in cluster.hosts.items() if name not in but]

    def done() -> bool:
        end = leader.node.core.state.log.last_index
        return all(
            host.node.applier.applied_index == end
            and context(host).level == features.SUPPORTED
            and not context(host).wants_check
            for host in hosts
        )

    await until(done)


@asynccontextmanager
async def three(tmp_path: Path) -> AsyncIterator[tuple[Cluster, Host, Host, Host]]:
    """Leader and followers, with some keys, all checked."""
    async with running(tmp_path, raft=SMALL) as cluster:
        leader = await cluster.leader()
        await checked(cluster)
        for number in range(10):
            await leader.put(f"k{number}", "v")
        await checked(cluster)
        first, second = await cluster.followers()
        yield cluster, leader, first, second


def spoil(host: Host) -> None:
    """One key is not there any more: as a bug, or a flipped bit, would have it."""
    host.store._writer.execute("DELETE FROM items WHERE key = ?", (b"k3",))


async def test_all_nodes_compute_the_same_hash(autojump_clock: MockClock, tmp_path: Path) -> None:
    """pitfall 27, 90"""
    async with three(tmp_path) as (cluster, leader, *_):
        values = {(context(host).hash, context(host).check_hash) for host in cluster.hosts.values()}
        assert len(values) == 1
        assert context(leader).check_index > 0
        kinds = [entry.kind for entry in await leader.node.log_entries(1, 1000)]
        assert kinds.count("features") == 1
        assert "check" in kinds


async def test_an_idle_cluster_writes_no_checks(autojump_clock: MockClock, tmp_path: Path) -> None:
    async with three(tmp_path) as (_, leader, *_others):
        before = leader.node.core.state.log.last_index
        await trio.sleep(60)
        assert leader.node.core.state.log.last_index == before


async def test_a_hash_goes_on_after_a_restart(autojump_clock: MockClock, tmp_path: Path) -> None:
    async with three(tmp_path) as (cluster, leader, *_):
        before = context(leader).hash
        for name in cluster.names:
            await cluster.crash(name)
        await cluster.start()
        await (await cluster.leader()).put("more", "v")
        await checked(cluster)
        after = {context(host).hash for host in cluster.hosts.values()}
        assert len(after) == 1
        assert before not in after


async def test_a_diverged_node_stops_serving(autojump_clock: MockClock, tmp_path: Path) -> None:
    """pitfall 91"""
    async with three(tmp_path) as (cluster, leader, bad, good):
        spoil(bad)
        await leader.put("k3", "new")
        await until(lambda: bad.node.core.health.wrong_state is not None)
        await checked(cluster, bad.name)
        assert good.node.core.health.wrong_state is leader.node.core.health.wrong_state is None
        assert "diverged from the cluster's" in (bad.node.report().problem or "")
        for call in (bad.get("k1"), bad.get("k1", stale=True), bad.put("k1", "x")):
            with pytest.raises(Refused, match="use another node"):
                await call
        with pytest.raises(Refused):
            await bad.node.take_snapshot()
        # It still counts for the majority: its log is right.
        await cluster.crash(good.name)
        await leader.put("k4", "with two")
        assert await leader.get("k4") == "with two"
        await cluster.crash(bad.name)
        await cluster.start(bad.name, good.name)
        await until(lambda: cluster[bad.name].node.core.health.wrong_state is not None)


async def test_a_diverged_node_can_be_reseeded(autojump_clock: MockClock, tmp_path: Path) -> None:
    """pitfall 91"""
    async with three(tmp_path) as (cluster, leader, bad, _):
        spoil(bad)
        await leader.put("k3", "new")
        await until(lambda: bad.node.core.health.wrong_state is not None)
        for number in range(200):
            await leader.put(f"later{number}", "v" * 100)
        with pytest.raises(Refused, match="is the leader"):
            await leader.node.reseed()
        state = bad.node.core.raft._raft.state
        term, vote = state.current_term, state.voted_for
        info = (await bad.node.reseed()).snapshot
        assert info.last_included_index > 200
        assert (state.current_term, state.voted_for) == (term, vote)
        assert state.log.first_index == 1
        await checked(cluster)
        assert bad.node.report().problem is None
        assert await bad.get("k3") == "new"
        await cluster.crash(bad.name)
        await cluster.start(bad.name)
        await leader.put("k3", "newer")
        await checked(cluster)
        assert await cluster[bad.name].get("k3") == "newer"


async def test_a_new_state_takes_the_place_of_a_snapshot_that_is_as_new(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """Nothing is written any more, and all took a snapshot: of the wrong state, this one."""
    async with three(tmp_path) as (cluster, leader, bad, _):
        await trio.sleep(60)
        spoil(bad)
        ours, theirs = [await host.node.take_snapshot() for host in (bad, leader)]
        assert ours.last_included_index == theirs.last_included_index
        assert await bad.get("k3") is None
        info = (await bad.node.reseed()).snapshot
        assert info.sha256 == leader.node.snapshot_list()[0].sha256
        assert await bad.get("k3") == "v"
        assert await bad.get("k3", stale=True) == "v"
        again = (await bad.node.reseed()).snapshot
        assert again.last_included_index > info.last_included_index
        await cluster.crash(bad.name)
        shutil.rmtree(bad.directory / "state")
        await cluster.start(bad.name)
        assert await bad.get("k3", timeout=30) == "v"


async def test_a_reseed_is_refused_unless_the_leaders_snapshot_is_newer_than_the_local_one(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """A leader of an earlier release sends its existing snapshot instead of taking a newer one."""
    async with three(tmp_path) as (_, leader, bad, _):
        await trio.sleep(60)
        spoil(bad)
        for host in (bad, leader):
            await host.node.take_snapshot()
        leader.node.reseeding._take_newer = leader.node.snapshots.take  # type: ignore[method-assign]
        with pytest.raises(Refused, match="try again after more writes"):
            await bad.node.reseed()
        await leader.put("more", "1")
        await until(lambda: bad.node.applier.applied_index > bad.disk.snapshot.last_included_index)
        await bad.node.reseed()
        assert await bad.get("k3") == "v"


async def test_a_reseed_refuses_an_invalid_snapshot(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with three(tmp_path) as (_, leader, host, _):
        good = leader.node.reseeding.handle_fetch

        async def other(request: FetchRequest) -> FetchResponse:
            answer = await good(request)
            data = b"no state" if not request.checksum else b""
            digest = hashlib.sha256(b"no state").hexdigest()
            return msgspec.structs.replace(answer, data=data, size=len(data), checksum=digest)

        in_task = leader.node.core.scheduler.in_task
        leader.node.reseeding.handle_fetch = partial(in_task, other)  # type: ignore[method-assign]
        with pytest.raises(Refused, match="not a snapshot of the state"):
            await host.node.reseed()
        assert host.disk.snapshot.last_included_index == 0
        assert await host.get("k3") == "v"
        assert not list((host.directory / "snapshots").iterdir())


async def test_a_fetch_beyond_the_end_of_the_snapshot_is_refused(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with three(tmp_path) as (_, leader, *_others):
        handle = leader.node.reseeding.handle_fetch
        first = await handle(FetchRequest("", 0, 100))
        assert len(first.data) == 100
        for offset in (first.size + 1, 2**63 - 1):
            with pytest.raises(Refused, match=f"{first.size} bytes"):
                await handle(FetchRequest(first.checksum, offset, 100))
        rest = await handle(FetchRequest(first.checksum, first.size - 3, 100))
        assert len(rest.data) == 3


async def test_a_diverged_leader_steps_down(autojump_clock: MockClock, tmp_path: Path) -> None:
    """The majority decides, not the leader."""
    async with three(tmp_path) as (cluster, bad, *others):
        spoil(bad)
        await bad.put("k3", "new")
        await until(lambda: bad.node.core.health.wrong_state is not None)
        await until(lambda: bad.role is not Role.LEADER)
        leader = await cluster.leader()
        assert leader in others
        assert [host.node.core.health.wrong_state for host in others] == [None, None]
        await leader.put("k5", "x")
        await trio.sleep(100)
        assert bad.role is Role.FOLLOWER
        await bad.node.reseed()
        await checked(cluster)


async def test_two_voters_that_differ_both_keep_serving(
    autojump_clock: MockClock, tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """Without a majority for one state nobody knows which is right: people have to look."""
    async with running(tmp_path, 2) as cluster:
        leader = await cluster.leader()
        await checked(cluster)
        await leader.put("k3", "v")
        await checked(cluster)
        spoil((await cluster.followers())[0])
        await leader.put("k3", "w")
        await trio.sleep(60)
        assert [host.node.core.health.wrong_state for host in cluster.hosts.values()] == [
            None,
            None,
        ]
        assert caplog.text.count("no majority agrees") == 1


async def test_a_feature_waits_for_the_last_old_member(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """A rolling upgrade: nothing new stands in the log before all members know it."""
    async with running(tmp_path, raft=SMALL) as cluster:
        new, cluster.settings = (
            cluster.settings,
            msgspec.structs.replace(cluster.settings, feature_level=0),
        )
        await cluster.crash("n1")
        await cluster.start("n1")
        await trio.sleep(30)
        for host in cluster.hosts.values():
            assert context(host).level == 0
            assert host.disk._document.format == 1
            assert host.store.context == b""
        await cluster.crash("n1")
        cluster.settings = new
        await cluster.start("n1")
        await checked(cluster)
        for host in cluster.hosts.values():
            assert host.disk._document.format == 5


async def test_the_directory_format_is_raised_before_a_new_kind_of_entry_is_saved(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """An older raftd must refuse a directory with an entry that it does not know."""
    async with running(tmp_path) as cluster:
        leader = cluster["n1"]
        seen: list[int] = []
        append = leader.disk._wal.append

        def watched(entries: list[object]) -> None:
            if any(entry.type > EntryType.CONFIGURATION for entry in entries):  # type: ignore[attr-defined]
                document = leader.disk._directory.load("n1")
                assert isinstance(document, NodeDocument)
                seen.append(document.format)
            append(entries)  # type: ignore[arg-type]

        leader.disk._wal.append = watched  # type: ignore[method-assign,assignment]
        await leader.put("a", "1")
        await checked(cluster)
        assert seen
        assert seen[0] == 2, "the previous release can open it until the entry is applied"
        assert leader.disk.document.format == 5


async def test_a_follower_that_gets_a_snapshot_gets_the_hash(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(
        tmp_path, raft=SMALL, segment_bytes=8192, snapshot_log_bytes=32_768
    ) as cluster:
        leader = await cluster.leader()
        await leader.put("first", "1")
        await checked(cluster)
        late = next(name for name in cluster.names if name != leader.name)
        await cluster.crash(late)
        await grow(leader, 300)
        await until(lambda: leader.node.core.state.log.first_index > 10)
        await cluster.start(late)
        await checked(cluster)
        assert context(cluster[late]).hash == context(leader).hash
        assert cluster[late].disk._document.format == 5


async def tables_compared(cluster: Cluster) -> int:
    """The index of the check at which all nodes have hashed their tables."""
    hosts = cluster.hosts.values()

    def found() -> set[int]:
        return {context(host).tables.index for host in hosts if context(host).tables.hash}

    await until(lambda: len(found()) == 1 and all(context(host).tables.hash for host in hosts))
    return found().pop()


async def test_a_lost_key_that_no_command_touches_is_detected_within_a_day(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """pitfall 91: a write that the disk has lost changes no command and no result."""
    async with three(tmp_path) as (cluster, leader, bad, good):
        first = await tables_compared(cluster)
        assert len({context(host).tables for host in cluster.hosts.values()}) == 1
        spoil(bad)
        await trio.sleep(60)
        assert bad.node.core.health.wrong_state is None
        for host in cluster.hosts.values():
            host.clock_error = 86_400
        await until(lambda: bad.node.core.health.wrong_state is not None)
        assert context(good).tables.index > first
        assert good.node.core.health.wrong_state is leader.node.core.health.wrong_state is None
        await cluster.crash(bad.name)
        await cluster.start(bad.name)
        await until(lambda: cluster[bad.name].node.core.health.wrong_state is not None)
        assert await cluster[bad.name].node.reseed()
        assert await cluster[bad.name].get("k3") == "v"


async def test_a_diverged_node_that_missed_the_check_finds_out_after_its_restart(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with three(tmp_path) as (cluster, leader, bad, _):
        await tables_compared(cluster)
        spoil(bad)
        for host in cluster.hosts.values():
            host.clock_error = 86_400
        await cluster.crash(bad.name)
        await leader.put("more", "v")
        await trio.sleep(100)
        await cluster.start(bad.name)
        await until(lambda: cluster[bad.name].node.core.health.wrong_state is not None)


async def test_a_node_that_cannot_hash_its_tables_goes_on(
    autojump_clock: MockClock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with three(tmp_path) as (cluster, leader, busy, _):

        def fail() -> Callable[[], int]:
            raise OSError(EMFILE, "Too many open files")

        monkeypatch.setattr(busy.store, "hash_later", fail)
        before = context(busy).tables.index
        for host in cluster.hosts.values():
            host.clock_error = 86_400
        await until(lambda: context(busy).tables.index > before)
        await leader.put("more", "v")
        with trio.fail_after(60):
            assert await busy.get("more") == "v"
        assert context(busy).tables.hash == 0

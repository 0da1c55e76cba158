"""A data directory that is put back from an older copy: acknowledged entries are forgotten, and
those who can see that say so. pitfall 7"""

from __future__ import annotations

import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from raftd.errors import CallFailed, Refused
from tests.raftd.node.cluster import Cluster, Host, running, until
from tests.raftd.node.membership import add


async def test_a_copy_from_before_the_last_start_is_refused(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """It begins a life of the same number as the one that was lived meanwhile."""
    async with running(tmp_path / "cluster") as cluster:
        leader = await cluster.leader()
        host = next(each for each in cluster.hosts.values() if each is not leader)
        await leader.put("first", "1")
        await cluster.crash(host.name)
        copy = tmp_path / "copy"
        shutil.copytree(host.directory, copy)
        await cluster.start(host.name)
        await leader.put("acknowledged", "1")
        last = leader.node.core.state.log.last_index
        await until(lambda: leader.node.core.state.progress[host.name].match_index >= last)
        await put_back(cluster, host, copy)
        await cluster.start(host.name)
        await until(lambda: host.name in leader.node.peers.refused)
        assert "old copy" in leader.node.peers.refused[host.name]
        assert leader.node.core.state.progress[host.name].match_index == last
        with pytest.raises(CallFailed):
            await cluster[host.name].get("first")


@asynccontextmanager
async def copied(tmp_path: Path) -> AsyncIterator[tuple[Cluster, Host, Host, Host, Path]]:
    """A leader, a follower, another one with a copy of its directory, and that."""
    async with running(tmp_path / "cluster") as cluster:
        leader = await cluster.leader()
        await leader.put("first", "1")
        other, copied = [host for host in cluster.hosts.values() if host is not leader]
        last = leader.node.core.state.log.last_index
        await until(lambda: copied.node.applier.applied_index >= last)
        copy = tmp_path / "copy"
        shutil.copytree(copied.directory, copy)
        yield cluster, leader, other, copied, copy


async def put_back(cluster: Cluster, host: Host, copy: Path) -> None:
    await cluster.crash(host.name)
    shutil.rmtree(host.directory)
    shutil.copytree(copy, host.directory)


async def test_the_leader_shows_that_a_follower_has_forgotten(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with copied(tmp_path) as (cluster, leader, _, host, copy):
        await leader.put("acknowledged", "1")
        last = leader.node.core.state.log.last_index
        await until(lambda: leader.node.core.state.progress[host.name].match_index >= last)
        await put_back(cluster, host, copy)
        await cluster.start(host.name)
        await leader.put("more", "1")
        await until(lambda: leader.node.core.state.progress[host.name].has_lost)
        status = await leader.node.status(timeout=1)
        shown = {member.name: member for member in status.members}[host.name]
        assert "lost acknowledged entries" in (shown.problem or "")
        assert status.failures_tolerated == 0
        assert host.name not in status.must_not_stop
        assert len(status.must_not_stop) == 2


async def test_a_node_whose_committed_entries_are_contradicted_stops_serving(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """Those who have forgotten, and who never knew, elect one of themselves; the node that knows
    better must not give answers that differ from theirs, and must not lead either."""
    async with copied(tmp_path) as (cluster, leader, other, host, copy):
        await cluster.crash(other.name)
        for number in range(3):
            await leader.put(f"acknowledged{number}", "1")
        await put_back(cluster, host, copy)
        await cluster.crash(leader.name)
        await cluster.start(other.name, host.name)
        new_leader = await cluster.leader()
        await new_leader.put("forked", "1")
        await cluster.start(leader.name)
        knows = cluster[leader.name]
        await until(lambda: knows.node.core.health.wrong_state is not None)
        assert "differs from" in (knows.node.report().problem or "")
        for call in (knows.get("acknowledged0"), knows.put("x", "y")):
            with pytest.raises(Refused, match="differs from"):
                await call
        with pytest.raises(Refused, match="cannot repair the log"):
            await knows.node.reseed()
        status = await new_leader.node.status(timeout=1)
        shown = {member.name: member for member in status.members}[knows.name]
        assert "differs from" in (shown.problem or "")
        assert status.failures_tolerated == 0


async def test_a_copy_from_when_the_node_was_alone_does_not_go_on_alone(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """It is a majority by itself, but listens to those who have met the newer directory."""
    async with running(tmp_path / "cluster", 1) as cluster:
        first = await cluster.leader()
        await first.put("first", "1")
        copy = tmp_path / "copy"
        shutil.copytree(first.directory, copy)
        for name in ("n2", "n3"):
            await add(cluster, name)
        await put_back(cluster, first, copy)
        leader = await cluster.leader(among=["n2", "n3"])
        await leader.put("more", "1")
        await cluster.start("n1")
        await trio.sleep(10)
        assert cluster.leaders() == [leader]
        assert await first.get("more") == "1"

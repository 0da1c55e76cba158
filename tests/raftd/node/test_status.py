"""The causes and warnings that a node reports to `raftctl status`."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from raftd.raft.changes import AddMember
from tests.raftd.node.cluster import Cluster, Weather, running, until

LONGEST = 160
"""Characters of a sentence for people."""


async def _warnings(cluster: Cluster, asked: str) -> dict[str, tuple[str, ...]]:
    status = await cluster[asked].node.status(timeout=1)
    return {member.name: member.warnings for member in status.members if member.warnings}


async def test_a_new_member_that_is_refused_says_so(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """The new member is wiped after it has joined, so the others refuse its new node ID."""
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        change = AddMember("n4", "tcp://n4.test:1", voter=False)
        report = await leader.node.change_members(change, dry_run=False, force=False, timeout=5)
        assert report.index is not None
        await cluster.join("n4", report.index)
        new = cluster["n4"].node
        await until(lambda: bool(new.core.state.configuration.members))
        await cluster.crash("n4")
        shutil.rmtree(cluster["n4"].directory)
        await cluster.join("n4", report.index)
        new = cluster["n4"].node
        await until(lambda: bool(new.peers.refused_by))
        status = await new.status(timeout=1)
        assert status.members == ()
        assert (status.reason or "").startswith("n4 is refused by n")
        assert "a different node ID" in (status.reason or "")
        assert len(status.reason or "") <= LONGEST


@pytest.mark.long
@pytest.mark.parametrize("asked", ["n1", "n2", "n3"])
async def test_every_node_reports_the_same_wrong_clock(
    autojump_clock: MockClock, tmp_path: Path, asked: str
) -> None:
    async with running(tmp_path) as cluster:
        await cluster.leader()
        cluster["n1"].clock_error = 0.4
        assert await _warnings(cluster, asked) == {}
        cluster["n2"].clock_error = 3600
        told = "the clock is 3599.6 s ahead of the other members; check it with timedatectl"
        assert await _warnings(cluster, asked) == {"n2": (told,)}
        cluster["n2"].clock_error = -1
        told = "the clock is 1.0 s behind the other members; check it with timedatectl"
        assert await _warnings(cluster, asked) == {"n2": (told,)}


async def test_clocks_are_compared_with_the_asked_node(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path) as cluster:
        await cluster.leader()
        cluster["n1"].clock_error = 7
        cluster["n3"].clock_error = 10
        status = await cluster["n1"].node.status(timeout=1)
        assert [each.clock_ms for each in status.members] == [0, -7000, 3000]


async def test_a_slow_response_is_not_mistaken_for_a_wrong_clock(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """Its clock was read somewhere in the round trip, most likely in the middle."""

    class SlowWay(Weather):
        async def hop(self, source: str, target: str) -> None:
            await trio.sleep(0.9 if (source, target) == self.slow else 0.001)

        slow = ("", "")

    weather = SlowWay()
    async with running(tmp_path, weather=weather) as cluster:
        await cluster.leader()
        for weather.slow in (("n1", "n2"), ("n2", "n1")):
            status = await cluster["n1"].node.status(timeout=1)
            assert [member.reachable for member in status.members] == [True, True, True]
            assert [member.warnings for member in status.members] == [(), (), ()]


async def test_every_node_reports_the_warning_of_a_member(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path) as cluster:
        await cluster.leader()
        cluster["n2"].warning = "node2.pem expires in 12 days"
        for asked in cluster.names:
            assert await _warnings(cluster, asked) == {"n2": ("node2.pem expires in 12 days",)}

"""The list of revoked certificates is on all nodes, whatever has happened to them."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest
from trio.testing import MockClock

from raftd.errors import Refused
from raftd.node.node import Node
from raftd.raft.changes import AddMember, RevokeCertificates
from tests.raftd.node.cluster import running, until


async def revoke(node: Node, revoked: str) -> int | None:
    report = await node.change_members(
        RevokeCertificates(revoked), dry_run=False, force=False, timeout=5
    )
    return report.index


async def test_every_node_gets_the_list(autojump_clock: MockClock, tmp_path: Path) -> None:
    """Any one may be asked; one is down, and one joins later, with a snapshot."""
    async with running(tmp_path, started=("n1", "n2")) as cluster:
        leader = await cluster.leader(among=["n1", "n2"])
        other = cluster["n2" if leader.name == "n1" else "n1"]
        known = cluster.network.revoked
        assert known == {}
        await revoke(leader.node, "list 1")
        await until(lambda: known == {"n1": "list 1", "n2": "list 1"})
        await revoke(other.node, "list 2")
        await until(lambda: known == {"n1": "list 2", "n2": "list 2"})
        await cluster.start("n3")
        await until(lambda: known.get("n3") == "list 2")

        await leader.node.take_snapshot()
        report = await leader.node.change_members(
            AddMember("n4", "tcp://n4.test:1"), dry_run=False, force=False, timeout=5
        )
        assert report.index is not None
        await cluster.join("n4", report.index)
        await until(lambda: known.get("n4") == "list 2")


async def test_a_start_knows_the_list_before_anybody_connects(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """Also if the state was lost, and nobody says yet how much is committed."""
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        await revoke(leader.node, "list 1")
        await until(lambda: len(cluster.network.revoked) == 3)
        for name in cluster.names:
            await cluster.crash(name)
        cluster.network.revoked.clear()
        shutil.rmtree(cluster["n1"].directory / "state")
        await cluster.start("n1")
        assert cluster.network.revoked == {"n1": "list 1"}


async def test_a_bad_list_is_not_proposed(autojump_clock: MockClock, tmp_path: Path) -> None:
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        follower, _ = await cluster.followers()
        last = leader.node.core.state.log.last_index
        for host in (leader, follower):
            with pytest.raises(Refused, match="the list is bad"):
                await revoke(host.node, "bad")
            with pytest.raises(Refused, match=r"too large: 32769 bytes \(the limit is 32768\)"):
                await revoke(host.node, "x" * 32_769)
        assert leader.node.core.state.log.last_index == last

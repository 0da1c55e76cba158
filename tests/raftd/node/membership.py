"""Membership changes for the clusters of cluster.py."""

from __future__ import annotations

from raftd.raft.changes import (
    AddMember,
    MembershipChange,
)
from raftd.reports import ChangeReport
from tests.raftd.node.cluster import Cluster, Host, until


async def change(
    host: Host,
    what: MembershipChange,
    *,
    dry_run: bool = False,
    force: bool = False,
    timeout: float = 5.0,
) -> ChangeReport:
    return await host.node.change_members(what, dry_run=dry_run, force=force, timeout=timeout)


def voters(host: Host) -> tuple[str, ...]:
    return host.node.core.state.configuration.voters


async def add(cluster: Cluster, name: str, *, voter: bool = True) -> None:
    """Admitted, started, and, as a voter, promoted."""
    leader = await cluster.leader()
    report = await change(leader, AddMember(name, f"tcp://{name}.test:1", voter))
    assert report.index is not None
    await cluster.join(name, report.index)
    if voter:
        await until(lambda: name in voters(leader))
    await until(lambda: cluster[name].node.applier.applied_index >= (report.index or 0))

"""The property "complete backups": a backup has every acknowledged write, or is marked as stale."""

from __future__ import annotations

from typing import TYPE_CHECKING

from raftd.api.admin.cluster import Cluster
from raftd.api.base.access import DAEMON
from raftd.node.node import Node
from tests.simulation.simulator.violation import Violation

if TYPE_CHECKING:
    from tests.simulation.simulator.world import World


async def back_up(world: World, node: Node, *, timeout: float) -> bool:
    """Take a snapshot as `raftctl snapshot save` does. Returns whether it is reported as current.

    A write is acknowledged only after some node has committed it, so the check uses all commits."""
    committed = len(world.checker.committed)
    cluster = Cluster(node, reload=lambda: None)
    snapshot, stale_reason = await cluster.take_snapshot(caller=DAEMON, timeout=timeout)
    if stale_reason is None and snapshot.last_included_index < committed:
        raise Violation(
            "complete backups",
            f"{node.name} reports a backup up to entry {snapshot.last_included_index} as current,"
            f" but entry {committed} was committed before the backup started",
        )
    return stale_reason is None

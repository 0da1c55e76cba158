"""Mutations with which a backup silently lacks acknowledged writes, or is not saved at all."""

from raftd.api.admin import cluster
from raftd.errors import CallFailed
from tests.simulation.mutations import mutation
from tests.simulation.stories import backups as stories


@mutation("a backup has no read barrier", story=stories.backup_on_a_follower_that_lags)
def backup_without_a_barrier(patches):
    async def catch_up(node, timeout):
        return 0

    patches.set(cluster, "catch_up", catch_up)


@mutation(
    "a leader assumes that its state is current",
    story=stories.backup_on_a_leader_that_missed_a_commit,
)
def leader_backs_up_without_a_barrier(patches):
    async def catch_up(node, timeout):
        return 0 if node.core.state.leader == node.name else await original(node, timeout)

    original = patches.set(cluster, "catch_up", catch_up)


@mutation("a stale backup is not marked", story=stories.backup_on_a_partitioned_node)
def stale_backup_is_not_marked(patches):
    async def catch_up(node, timeout):
        try:
            return await original(node, timeout)
        except CallFailed:
            return 0

    original = patches.set(cluster, "catch_up", catch_up)


@mutation("a backup fails without a quorum", story=stories.backup_on_a_partitioned_node)
def backup_needs_a_quorum(patches):
    async def take_snapshot(self, *, caller, timeout):
        await cluster.catch_up(self._node, timeout)
        return await original(self, caller=caller, timeout=timeout)

    original = patches.set(cluster.Cluster, "take_snapshot", take_snapshot)

"""Stories about backups on nodes that lack an acknowledged write. backups.py checks each backup."""

from functools import partial

import trio

from raftd.errors import CallFailed
from raftd.raft.messages import AppendEntriesRequest, AppendEntriesResponse
from raftd.state_machine.kv.commands import Put, encode
from tests.simulation.checks.backups import back_up
from tests.simulation.simulator.stage import FAST, PLANS, TIMEOUT
from tests.simulation.simulator.violation import Violation

ALL = {}


def story(function):
    ALL[function.__name__.replace("_", "-")], PLANS[function] = function, FAST
    return function


async def _nodes(stage):
    """Return the nodes of a quiet cluster, the leader first."""
    await stage.leader()
    await stage.until(lambda: all(each.node.feature_level for each in stage.world.up))
    await trio.sleep(0.3)
    return await stage.nodes()


def _write(process):
    command = encode(Put(b"k", b"v"))
    return process.ask(partial(process.node.propose, command, uid=0, timeout=TIMEOUT))


async def _expect_backup(stage, process, *, current):
    try:
        is_current = await process.order(back_up, stage.world, process.node, timeout=TIMEOUT)
    except CallFailed as error:
        raise Violation("backups work", f"{process.name} saves no backup: {error}") from error
    if is_current != current:
        raise Violation("backups work", f"{process.name}: current is {is_current}, not {current}")


@story
async def backup_on_a_partitioned_node(stage):
    """The backup is stale during the partition, and current immediately afterwards."""
    for position in (1, 0):
        partitioned = (await _nodes(stage))[position]
        stage.cut_off(partitioned)
        await _write(await stage.leader(after=partitioned))
        await _expect_backup(stage, partitioned, current=False)
        stage.heal()
        await _expect_backup(stage, partitioned, current=True)


@story
async def backup_on_a_follower_that_lags(stage):
    """The follower waits for the entry that only the other two nodes have."""
    leader, follower, _ = await _nodes(stage)
    stage.cut_off(follower)
    await _write(leader)
    stage.heal()
    stage.delay(AppendEntriesRequest, 0.2)
    await _expect_backup(stage, follower, current=True)
    stage.heal()


@story
async def backup_on_a_leader_that_missed_a_commit(stage):
    """A follower commits by the leader's promise and acknowledges the write first."""
    leader, follower, _ = await _nodes(stage)
    stage.delay(AppendEntriesResponse, 0.3)
    await _write(follower)
    await _expect_backup(stage, leader, current=True)
    stage.heal()

"""Stories about when a grace period starts: for each change of voters, and for nothing else."""

from functools import partial

import msgspec
import trio

from raftd.node.requests.lease_times import GRACE
from raftd.raft.changes import DemoteMember, PromoteMember
from tests.simulation.scenarios.holders import holding
from tests.simulation.simulator.stage import FAST
from tests.simulation.stories import sessions as stories_sessions
from tests.simulation.stories.holders import within
from tests.simulation.stories.sessions import change, delay_copy, nodes, open_lease

ALL = {}
story = partial(stories_sessions.story, into=ALL, grace=GRACE)
TTL = 2.4


async def _expires_quickly(stage, lease):
    is_gone = partial(stage.world.locks.gone.__contains__, lease)
    await within(stage, 3.2, is_gone, "dead leases end", "a grace period keeps the lease")


@story
async def own_snapshot_before_a_failover(stage):
    """The snapshot is newer than the voter's copy of the leases."""
    leader, voter, holder = await nodes(stage)
    lease = await open_lease(stage, holder, TTL)
    await trio.sleep(0.1)
    may_read = delay_copy(voter)
    for _ in range(2):
        stage.write(leader)
        await trio.sleep(0.3)
        await voter.order(voter.node.take_snapshot)
    may_read.set()
    stage.cut_off(holder)
    await _expires_quickly(stage, lease)


async def _with_absent_learner(stage):
    leader, voter, learner = await nodes(stage)
    await change(leader, DemoteMember(learner.name))
    stage.cut_off(learner)
    await trio.sleep(3)
    return leader, voter, learner


@story
async def learner_that_never_catches_up(stage):
    leader, voter, learner = await _with_absent_learner(stage)
    session = await stage.session(voter, ttl=TTL)
    await stage.until(lambda: session.id in leader.node.renewals.voter.leases)
    await change(leader, PromoteMember(learner.name))
    await trio.sleep(1)
    stage.world.locks.leases(voter)._renewer.lose(session.id, "its holder has died")
    await _expires_quickly(stage, session.id)


async def _late_promotion(stage, save_time):
    leader, voter, learner = await _with_absent_learner(stage)
    async with holding(stage, [leader.host, voter.host], TTL):
        await change(leader, PromoteMember(learner.name))
        await trio.sleep(GRACE + TTL)
        for process in (leader, voter):
            process.host.slow_saves = save_time
        stage.heal()
        await stage.until(lambda: voter.state.configuration.is_joint)
        await stage.until(lambda: not voter.state.configuration.is_joint)
        await trio.sleep(GRACE + TTL)
        for process in (leader, voter):
            process.host.slow_saves = 0.0


_PATIENT = msgspec.structs.replace(FAST.settings, election_timeout=(5.0, 10.0))
"""With these timeouts, a leader with a slow disk does not step down."""


@story(settings=_PATIENT)
async def late_promotion_on_slow_disks(stage):
    await _late_promotion(stage, 2.5)


@story(settings=_PATIENT)
async def promotion_outlasts_a_grace_period(stage):
    """Each of its two entries needs a grace period of its own."""
    await _late_promotion(stage, 7.0)

"""Stories in which a direct session must stay alive, or must not. See scenarios/holders.py."""

from functools import partial
from random import Random

import trio

from raftd.raft.changes import DemoteMember
from tests.simulation.scenarios import holders
from tests.simulation.scenarios.holders import holding, voters_ready
from tests.simulation.simulator.violation import Violation
from tests.simulation.stories import sessions as stories_sessions
from tests.simulation.stories.sessions import TTL, change, nodes, strike

ALL = {}
story = partial(stories_sessions.story, into=ALL)


async def within(stage, seconds, condition, name, text):
    with trio.move_on_after(seconds):
        await stage.until(condition)
        return
    raise Violation(name, f"after {seconds} s {text}")


# ---- the holder continues


@story
async def holder_without_a_link_to_the_leader(stage):
    """At first, its only other voter has not even received the grant."""
    leader, voter, holder = await nodes(stage)
    stage.world.network.starved.add(voter.name)
    async with holding(stage, [holder.host], TTL):
        stage.cut_link(leader, holder)
        await trio.sleep(TTL / 2)
        stage.world.network.starved.clear()
        await trio.sleep(6 * TTL)


@story
async def all_disks_hang(stage):
    processes = await nodes(stage)
    async with holding(stage, [each.host for each in processes], TTL):
        repair = strike(stage, "stalled disk", *processes)
        stage.write(processes[0])
        await trio.sleep(8)
    repair()


@story
async def holders_under_random_faults(stage):
    for _ in range(6):
        await holders.check(stage.world)
        await trio.sleep(3)


async def _restart(stage, *processes):
    """Stop them as planned, and start them again after two TTLs."""
    for process in processes:
        process.host.is_left_out = True
        stage.world.nemesis.stop_as_planned(process)
    await trio.sleep(2 * TTL)
    for process in processes:
        process.host.is_left_out = False
        stage.world.hosts.start(process.host)
    await trio.sleep(stage.world.plan.grace)


@story
async def holders_node_restarts(stage):
    """It is a learner, so it announces its stop to nobody."""
    leader, _, holder = await nodes(stage)
    await change(leader, DemoteMember(holder.name))
    await trio.sleep(0.2)
    async with holding(stage, [holder.host], TTL):
        await _restart(stage, holder)


@story
async def both_other_voters_restart(stage):
    holder, *others = await nodes(stage)
    async with holding(stage, [holder.host], TTL):
        await trio.sleep(0.1)
        await _restart(stage, *others)


@story
async def holder_restarts_while_disks_hang(stage):
    """The other voters cannot save that its node has a new life."""
    *others, holder = await nodes(stage)
    async with holding(stage, [holder.host], 2.4):
        repair = strike(stage, "stalled disk", *others)
        await _restart(stage, holder)
        await trio.sleep(2)
    repair()


@story
async def voter_restarts_while_the_holders_disk_hangs(stage):
    """The holder's node cannot save that the voter has a new life, and then depends on it."""
    leader, voter, holder = await nodes(stage)
    async with holding(stage, [holder.host], 2.4):
        repair = strike(stage, "stalled disk", holder)
        await stage.restart(voter)
        await voters_ready(stage)
        stage.cut_off(leader)
        await trio.sleep(5)
    repair()


@story
async def restarted_voter_makes_no_calls(stage):
    """The holder depends on that voter, which has restarted once or several times."""
    random = Random(stage.world.plan.seed)
    leader, voter, third = await nodes(stage)
    holder, unreachable = random.sample([leader, third], 2)
    async with holding(stage, [holder.host], 2.4):
        repair = strike(stage, "makes no calls", voter)
        for _ in range(random.randint(1, 3)):
            stage.write(leader)
            voter = await stage.restart(voter)
            await trio.sleep(random.random())
        await trio.sleep(1)
        stage.cut_link(holder, unreachable)
        await trio.sleep(5)
    repair()


@story
async def leader_dies_in_a_change_of_voters(stage):
    """No voter answers until the next leader has committed the change."""
    leader, _, holder = await nodes(stage)
    async with holding(stage, [holder.host], TTL):
        await trio.sleep(0.1)
        for process in stage.world.up:
            process.host.slow_disk = 0.02
        step = DemoteMember(leader.name)
        leader.order(leader.node.change_members, step, dry_run=False, force=True, timeout=5)
        while not holder.state.configuration.is_joint:  # noqa: ASYNC110 - it is joint only briefly
            await trio.sleep(0.0005)
        stage.cut_off(leader)
        await trio.sleep(stage.world.plan.grace + 2 * TTL)


# ---- the lock moves on


async def _queue(stage, *processes):
    sessions = []
    for process in processes:
        sessions.append(await stage.session(process, lock=b"lock", ttl=TTL))
        await stage.until(lambda: sessions[-1].place)
    return sessions


@story
async def short_direct_lock_of_a_dead_host(stage):
    """The next session gets the lock shortly after the TTL, or after an election."""
    for position, bound in ((1, 1.2 * TTL), (0, 2.2)):
        processes = await nodes(stage)
        _, waiter = await _queue(stage, processes[position], processes[2])
        stage.cut_off(processes[position])
        has_lock = partial(lambda session: not session.place.before, waiter)
        await within(stage, bound, has_lock, "dead leases end", "nobody has the lock")
        stage.heal()
        stage.release_all()
        await trio.sleep(1)


@story
async def failover_needs_a_voter_that_makes_no_calls(stage):
    """The leader can expire the lease only together with a voter that has restarted."""
    leader, voter, holder = await nodes(stage)
    _, waiter = await _queue(stage, holder, leader)
    repair = strike(stage, "makes no calls", voter)
    await stage.restart(voter)
    await trio.sleep(2)
    stage.cut_off(holder)
    bound = stage.world.plan.grace + 2 * TTL
    has_lock = lambda: not waiter.place.before  # noqa: E731
    await within(stage, bound, has_lock, "dead leases end", "nobody has the lock")
    repair()


@story
async def deaf_holder(stage):
    """Its renewals arrive, but it hears no responses, so its client has to stop."""
    _, other, deaf = await nodes(stage)
    _, waiter = await _queue(stage, deaf, other)
    repair = strike(stage, "deaf", deaf)
    has_lock = lambda: not waiter.place.before  # noqa: E731
    await within(stage, 2 * TTL + 0.5, has_lock, "dead leases end", "the deaf node has the lock")
    repair()


@story
async def waiter_without_a_link_to_the_leader(stage):
    """The voters still renew its lease, but it will never hear that it has the lock."""
    leader, other, cut = await nodes(stage)
    holder, _, waiter = await _queue(stage, leader, cut, other)
    stage.cut_link(leader, cut)
    await trio.sleep(2.5)
    stage.release(holder)
    has_lock = lambda: not waiter.place.before  # noqa: E731
    await within(stage, 5, has_lock, "a released lock moves on", f"{cut.name} blocks the queue")


# ---- revocation


async def _expect_loss(stage, holder, session):
    def is_lost():
        return session.id not in stage.world.locks.leases(holder)._renewer.sessions

    await within(stage, 4, is_lost, "a revoked lease is lost", "the voters still renew it")


@story
async def revocation_that_a_majority_cannot_apply(stage):
    """The holder's node reaches only one other voter, which has not even received the grant."""
    leader, voter, holder = await nodes(stage)
    stage.world.network.starved.add(voter.name)
    revoked, _ = await _queue(stage, holder, leader)
    await trio.sleep(0.1)
    repair = strike(stage, "stalled state", holder)
    stage.world.network.lets_through = lambda source, target, _: voter.name in {source, target}
    await stage.revoke(leader, revoked.id)
    await _expect_loss(stage, holder, revoked)
    repair()


@story
async def revocation_that_only_a_learner_applies(stage):
    leader, learner, holder = await nodes(stage)
    await change(leader, DemoteMember(learner.name))
    await voters_ready(stage)
    revoked, _ = await _queue(stage, holder, learner)
    repair = strike(stage, "stalled state", leader, holder)
    stage.world.locks.give_back(revoked.id)
    learner.order(stage.revoke, learner, revoked.id)
    await stage.ended(revoked.id)
    await _expect_loss(stage, holder, revoked)
    repair()


@story
async def revocation_known_only_to_a_restarted_node(stage):
    """It cannot complete its first read, because hanging disks prevent an election. The session of
    the next holder is resumed there."""
    leader, voter, holder = await nodes(stage)
    revoked, successor = await _queue(stage, holder, leader)
    repair = strike(stage, "stalled state", voter, holder)
    await stage.revoke(leader, revoked.id)
    for process in (voter, holder):
        process.host.stalls = lambda function: True
    await stage.session(await stage.restart(leader), resume=successor.id)
    await _expect_loss(stage, holder, revoked)
    repair()

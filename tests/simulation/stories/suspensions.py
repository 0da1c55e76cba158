"""Stories in which a holder has passed its deadline, and its node confirms its lock afterwards.

a confirmed lock is held   The node never confirms a lock that was taken away during the outage.
a short outage keeps it    After an outage of all hosts, the holder's renewal beats the new leader.
"""

from functools import partial

import trio

from raftd.api.base.access import Caller
from raftd.api.kv.store import Store
from raftd.api.kv.watches import Watches
from raftd.api.leases.confirmation import confirm_locks
from raftd.api.leases.locks import Locks
from raftd.errors import CallFailed
from raftd.state_machine.kv.locks import key_of
from tests.simulation.simulator.violation import Violation
from tests.simulation.stories import sessions as stories_sessions
from tests.simulation.stories.holders import within
from tests.simulation.stories.sessions import nodes

ALL = {}
story = partial(stories_sessions.story, into=ALL)
LOCK = b"lock"
TTL = 2.4
ROOT = {"caller": Caller(0), "timeout": 1.0}


async def hold(stage, process, ttl=TTL):
    session = await stage.session(process, lock=LOCK, ttl=ttl)
    await stage.until(lambda: session.place)
    await trio.sleep(0.5)
    return session


async def is_confirmed(stage, process, session):
    node, leases = process.node, stage.world.locks.leases(process)
    locks = Locks(node, Store(node), Watches(node))
    arguments = leases, locks, session.id, [LOCK], session.place.token
    try:
        held = await process.order(confirm_locks, *arguments, **ROOT)
    except CallFailed as error:
        stage.world.say(f"the lock is not confirmed: {error}")
        return False
    stage.world.locks.promise(process, held)
    return True


# ---- the lock is taken away


async def taken_away(stage, change):
    """The holder's node gets its responses before it gets the entry, and from voters whose copies
    of the leases do not show the change yet."""
    leader, voter, holder = await nodes(stage)
    session = await hold(stage, holder)
    stage.cut_off(holder)
    await trio.sleep(0.5)
    for process in (leader, voter, holder):
        process.node.renewals.voter._learn = lambda *_: None
    await change(leader, session)
    await stage.until(lambda: voter.node.applied_index == leader.node.applied_index)
    stage.heal()
    stage.world.network.starved.add(holder.name)
    was_confirmed = await is_confirmed(stage, holder, session)
    stage.world.network.starved.clear()
    await stage.until(lambda: holder.node.applied_index == leader.node.applied_index)
    if was_confirmed or await is_confirmed(stage, holder, session):
        raise Violation("a confirmed lock is held", f"lease {session.id} has lost its lock")
    for process in (leader, voter, holder):
        del process.node.renewals.voter._learn


async def delete_key(leader, session):
    await leader.order(Store(leader.node).delete, key_of(LOCK, session.id), **ROOT)


@story
async def key_deleted_during_a_suspension(stage):
    await taken_away(stage, delete_key)


@story
async def key_replaced_during_a_suspension(stage):
    async def replace_key(leader, session):
        await delete_key(leader, session)
        key = key_of(LOCK, session.id)
        await leader.order(Store(leader.node).put, key, b"", session.id, **ROOT)

    await taken_away(stage, replace_key)


@story
async def lease_revoked_during_a_suspension(stage):
    await taken_away(stage, lambda leader, session: stage.revoke(leader, session.id))


@story
async def lease_closed_during_a_suspension(stage):
    async def close(leader, session):
        await leader.order(stage.world.locks.leases(leader).close, session.id, "closed", **ROOT)

    await taken_away(stage, close)


# ---- the head start


async def resumes(stage, holder, session):
    """The holder's node is the last one that the others reach."""
    stage.cut_off(holder)
    await stage.leader()
    await trio.sleep(0.1)
    stage.heal()
    await trio.sleep(1)
    if not await is_confirmed(stage, holder, session):
        raise Violation("a short outage keeps it", f"lease {session.id} has lost its lock")


@story
async def new_leader_after_an_outage(stage):
    processes = await nodes(stage)
    session = await hold(stage, processes[2])
    for one, other in zip(processes, processes[1:] + processes[:1], strict=True):
        stage.cut_link(one, other)
    await trio.sleep(6)
    await resumes(stage, processes[2], session)


@story
async def leader_after_a_pause_of_all_hosts(stage):
    processes = await nodes(stage)
    session = await hold(stage, processes[2])
    for process in processes:
        process.stop()
    await trio.sleep(3)
    for process in processes:
        process.resume()
    await resumes(stage, processes[2], session)


@story
async def leaders_change_within_each_head_start(stage):
    """The holder stays away."""
    *others, holder = await nodes(stage)
    session = await hold(stage, holder, 15)
    stage.cut_off(holder)

    async def alternate():
        while True:
            others.reverse()
            await stage.transfer_leadership(others[0])
            await trio.sleep(1)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(alternate)
        is_gone = partial(stage.world.locks.gone.__contains__, session.id)
        await within(stage, 20, is_gone, "dead leases end", "the lease still exists")
        nursery.cancel_scope.cancel()

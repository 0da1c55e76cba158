"""Stories in which each majority needs a voter that keeps crashing (raftd.node.sessions.evidence).

They use the shipped constants. test_crashes.py plays some of them with many seeds.
"""

import math
from contextlib import asynccontextmanager, suppress
from functools import partial
from itertools import cycle
from random import Random

import trio

from raftd.node.requests.lease_times import GRACE
from tests.simulation.scenarios.holders import KEEPS, voters_ready
from tests.simulation.scenarios.locks import EXPECTED_ERRORS
from tests.simulation.simulator.violation import Violation
from tests.simulation.stories import sessions as stories_sessions
from tests.simulation.stories.holders import within
from tests.simulation.stories.sessions import (
    extend,
    nodes,
    only_renewals,
    open_lease,
    renew,
    unknown_to_the_leader,
)

ALL = {}
story = partial(stories_sessions.story, into=ALL, grace=GRACE, duration=300.0)
BOUNDS = {2.4: 30.0, 15: 2.5 * 15 + 25, 60: 2.5 * 60 + 25}
"""The longest failover for each TTL."""
DOWNTIME = 0.5


@asynccontextmanager
async def crashing(stage, hosts, interval, *, after=0.0, leads=False):
    """Crash the hosts in turn. With `leads`, each becomes the leader when it is back."""

    async def crash():
        await trio.sleep(after)
        for host in cycle(hosts):
            with trio.move_on_after(interval):
                host.is_left_out = True
                stage.world.hosts.kill(host, power=host.random.random() < 0.3, what="crashes")
                await trio.sleep(DOWNTIME)
                host.is_left_out = False
                stage.world.hosts.start(host)
                await stage.until(partial(getattr, host, "process"))
                while leads and await stage.leader() is not host.process:
                    with suppress(*EXPECTED_ERRORS):
                        await stage.transfer_leadership(host.process)
                    await trio.sleep(0.05)
                await trio.sleep_forever()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(crash)
        yield
        nursery.cancel_scope.cancel()
    for host in hosts:
        host.is_left_out = False


# ---- a dead holder's lease expires


async def fail_over(stage, ttl, who, interval, offset=0.0):
    """The holder fails `offset` seconds after the first crash of the "follower", the "leader", or
    "both" in turn."""
    leader, voter, holder = await nodes(stage)
    session = await stage.session(holder, lock=b"lock", ttl=ttl)
    hosts = {"follower": [voter.host], "leader": [leader.host], "both": [leader.host, voter.host]}
    async with crashing(stage, hosts[who], interval, after=max(0, -offset), leads=who == "leader"):
        await trio.sleep(max(0, offset))
        stage.cut_off(holder)
        began, is_gone = stage.world.now, lambda: session.id in stage.world.locks.gone
        await within(stage, BOUNDS[ttl], is_gone, "dead leases end", "the lease still exists")
        stage.world.say(f"failover {ttl} {who} {interval:.1f}: {stage.world.now - began:.1f} s")


@story
async def follower_keeps_crashing(stage):
    await fail_over(stage, 2.4, "follower", 9)


@story
async def leader_keeps_crashing(stage):
    await fail_over(stage, 15, "leader", 9)


@story
async def voter_crashes_just_before_each_expiry(stage):
    await fail_over(stage, 15, "follower", 24, offset=-16)


@story
async def failover_under_random_crashes(stage):
    seed = stage.world.plan.seed
    random, ttl = Random(f"crashes {seed}"), [*BOUNDS][seed % 3]
    interval = random.choice((9, random.uniform(4, 15), random.uniform(4, ttl + 2 * GRACE)))
    who = ("follower", "leader", "both")[seed // 3 % 3]
    await fail_over(stage, ttl, who, interval, random.uniform(-min(ttl, interval), interval))


# ---- no lease is closed too early


async def _stays_open(stage, lease, seconds=math.inf):
    """Check that the lease is not closed while its holder relies on it."""
    locks = stage.world.locks
    with trio.move_on_after(seconds):
        await stage.until(lambda: lease in locks.closed)
        if (left := locks.seconds_left(lease)) > 0:
            raise Violation(KEEPS, f"lease {lease} is closed although it has {left:.1f} s left")


@story
async def holder_renews_at_a_crashing_voter(stage):
    """No other voter hears of its renewals."""
    seed = stage.world.plan.seed
    ttl, interval = (15, 60, 2.4)[seed % 3], Random(f"crashes {seed}").uniform(5, 12)
    leader, voter, holder = await nodes(stage)
    session = await stage.session(holder, ttl=ttl)
    only_renewals(stage, holder, voter)
    await trio.sleep(ttl / 2)
    async with crashing(stage, [voter.host], interval, leads=seed % 2 == 1):
        await trio.sleep(2 * (ttl + GRACE))
    if session.id in stage.world.locks.closed:
        raise Violation(KEEPS, f"lease {session.id} is closed, and {leader.name} never renewed it")


@story
async def crashing_voter_forgets_the_grace(stage):
    """The leader has not heard of the holder for a long time, and misses the grace period too."""
    _, voter, holder, lease = await unknown_to_the_leader(stage, 2.4)
    for _ in range(40):
        await trio.sleep(0.32)
        await renew(stage, holder, lease)
    await trio.sleep(0.6)
    await extend(stage, holder, lease)
    async with crashing(stage, [voter.host], 4):
        await _stays_open(stage, lease)
        await stage.ended(lease)


@story
async def silence_ends_at_the_leader(stage):
    """A late holder renews its lease, but only at the leader, which then crashes."""
    leader, _, holder = await nodes(stage)
    lease = await open_lease(stage, holder, 15)
    only_renewals(stage, holder, leader)
    await trio.sleep(14)
    await extend(stage, holder, lease)
    await trio.sleep(1)
    stage.cut_off(holder)
    await stage.restart(leader)
    await _stays_open(stage, lease)


@story
async def silence_before_a_partition(stage):
    """A late holder continues behind a partition. Its voter crashes, and the partition moves."""
    leader, voter, holder, lease = await unknown_to_the_leader(stage, 15)
    await trio.sleep(6)
    stage.world.network.lets_through = lambda source, target, _: leader.name not in {source, target}
    for _ in range(7):
        await renew(stage, holder, lease)
        await trio.sleep(3)
    await stage.restart(voter)
    only_renewals(stage, holder, voter)
    await _stays_open(stage, lease)


@story
async def grace_just_before_the_close(stage):
    """The voter that has promised it keeps crashing, and the leader's own age is long overdue."""
    leader, voter, holder, lease = await unknown_to_the_leader(stage, 2.4)
    stage.lose_entries()
    await stage.until(lambda: leader.state.log.last_index > leader.state.commit_index)
    await extend(stage, holder, lease)
    stage.world.network.detour = None
    async with crashing(stage, [voter.host], 4):
        await voters_ready(stage)
        await stage.ended(lease)

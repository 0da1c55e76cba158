"""The availability of direct sessions. Some seeds end with `check`, when all other faults are over.

a live holder keeps its lease    If its node reaches a majority of running voters, a holder never
                                 passes its deadline, whatever the leader and the disks do. Planned
                                 restarts within the grace period do not interrupt it either.
"""

from __future__ import annotations

from contextlib import asynccontextmanager, suppress
from random import Random

import trio

from raftd.errors import LeaseLost
from raftd.wire.client_messages import SessionsRequest
from tests.simulation.scenarios.locks import EXPECTED_ERRORS
from tests.simulation.scenarios.majority import Majority
from tests.simulation.simulator.stage import Stage
from tests.simulation.simulator.violation import Violation

KEEPS = "a live holder keeps its lease"
POLL = 0.02
DISK_FAULTS = ("", "stalled disk", "stalled disk", "stalled state", "full disk")
OTHER_FAULTS = ("", "leader dies", "leader is partitioned", "link to the leader", "transfer")


async def voters_ready(stage):
    """Wait until all running nodes answer requests about sessions."""
    empty = SessionsRequest("renew", 0)
    while True:
        await stage.leader()
        with suppress(*EXPECTED_ERRORS):
            for process in stage.world.up:
                await process.ask(lambda node=process.node: node.renewals.handle(empty))
            return
        await trio.sleep(0.1)


@asynccontextmanager
async def holding(stage, hosts, ttl):
    """Hold a lock on each of the hosts, and resume the sessions after restarts. Yields the set of
    the hosts whose holders must not pass their deadlines."""
    protected = set(hosts)
    async with trio.open_nursery() as nursery:
        for host in hosts:
            await nursery.start(_hold, stage, host, ttl, protected)
        yield protected
        nursery.cancel_scope.cancel()
    stage.release_all()


async def _hold(stage, host, ttl, protected, task_status):
    locks, lock = stage.world.locks, host.name.encode()
    session = await stage.session(host.process, lock=lock, ttl=ttl)
    await stage.until(lambda: session.place)
    task_status.started()
    while host in protected:
        if locks.seconds_left(session.id) <= 0 or session.id in locks.closed:
            raise Violation(KEEPS, f"the holder of lease {session.id} on {host.name} has to stop")
        if host.process is not None and not stage.is_served(session):
            with suppress(LeaseLost, *EXPECTED_ERRORS):
                session = await stage.session(host.process, resume=session.id, lock=lock)
        await trio.sleep(POLL)


async def check(world, ttl=1.0):
    """Inflict a random fault on each disk, and one on the leader. Raises Violation."""
    stage, majority = Stage(world), Majority(world)
    random = Random(f"holders {world.plan.seed} {world.now}")
    await voters_ready(stage)
    leader, *others = await stage.nodes()
    async with holding(stage, [*world.nodes.values()], ttl) as protected:
        world.count("holders under faults")
        await trio.sleep(ttl * random.random())
        for host in world.nodes.values():
            if fault := random.choice(DISK_FAULTS):
                majority.strike(host, fault)
        stage.write(random.choice(others))
        await trio.sleep(ttl * random.random())
        fault, other = random.choice(OTHER_FAULTS), random.choice(others)
        world.say(f"---- {fault or 'no further fault'}")
        match fault:
            case "leader dies":
                protected.remove(leader.host)
                majority.strike(leader.host, "dead")
            case "leader is partitioned":
                protected.remove(leader.host)
                stage.cut_off(leader)
            case "link to the leader":
                stage.cut_link(leader, other)
            case "transfer":
                other.order(other.node.transfer_leadership, other.name, timeout=ttl)
        await trio.sleep(2 * ttl + 2 * world.plan.settings.election_timeout[1])
    majority.repair()

"""A node removes a key from the queue of a unit only if its own standby has no agent."""

from contextlib import asynccontextmanager

import pytest
import trio

from raftd.api.base.access import DAEMON
from raftd.api.leases.locks import RESUME_TIMEOUT
from raftd.workloads import keys
from raftd.workloads.status import QueueStatus
from tests.raftd.api.agent_keys import ROOT, UNIT, Agent
from tests.raftd.api.leasing import CALM
from tests.raftd.node.cluster import running

LOCK = f"{keys.UNITS}{UNIT}".encode()


@pytest.fixture
async def host(tmp_path):
    async with running(tmp_path, 1, raft=CALM) as cluster:
        yield await cluster.leader()


@pytest.fixture
async def holder(host):
    return await Agent(host).join(QueueStatus.RUNS)


async def leases_in_queue(agent):
    return [claim.lease for claim in await agent.api.locks.list(LOCK, stale=False, **ROOT)]


@asynccontextmanager
async def connected(agent):
    """Resume the session of the agent, and its place in the queue."""
    async with agent.api.leases.session(resume=agent.lease, keep=True, **ROOT) as session:
        with agent.api.locks.queue(LOCK, session, QueueStatus.WAITS.encode(), caller=DAEMON):
            yield


async def test_a_node_dequeues_only_its_own_standbys(tmp_path):
    async with running(tmp_path, 2, raft=CALM) as cluster:
        await cluster.leader()
        holder = await Agent(cluster["n1"]).join(QueueStatus.RUNS)
        own = await Agent(cluster["n1"]).join()
        remote = await Agent(cluster["n2"]).join()
        own.api.locks.dequeue_dead_standbys(delay=0)
        await trio.sleep(0.5)
        assert await leases_in_queue(holder) == [holder.lease, remote.lease]


async def test_a_key_on_which_another_set_relies_is_not_dequeued(host, holder):
    part = await Agent(host).join(f"{QueueStatus.PART}other.service")
    part.api.locks.dequeue_dead_standbys()
    await trio.sleep(RESUME_TIMEOUT + 0.5)
    assert await leases_in_queue(holder) == [holder.lease, part.lease]


async def test_a_standby_whose_agent_connects_in_time_keeps_its_place(host, holder):
    standby = await Agent(host).join()
    standby.api.locks.dequeue_dead_standbys()
    await trio.sleep(RESUME_TIMEOUT / 2)
    async with connected(standby):
        await trio.sleep(RESUME_TIMEOUT)
        assert await leases_in_queue(holder) == [holder.lease, standby.lease]


async def test_a_standby_that_queues_during_the_delay_is_not_dequeued_with_the_dead_one(
    host, holder
):
    dead = await Agent(host).join()
    dead.api.locks.dequeue_dead_standbys()
    await trio.sleep(RESUME_TIMEOUT / 2)
    new = await Agent(host).join()
    await trio.sleep(RESUME_TIMEOUT)
    assert await leases_in_queue(holder) == [holder.lease, new.lease]

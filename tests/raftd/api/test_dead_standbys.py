"""A node removes a key from the queue of a unit only if its own standby has no agent."""

from contextlib import asynccontextmanager
from unittest.mock import Mock

import pytest
import trio

from raftd.api.base.access import DAEMON
from raftd.api.leases.locks import RESUME_TIMEOUT
from raftd.errors import NoQuorum
from raftd.node.requests.lease_times import GRACE
from raftd.raft.messages import AppendEntriesRequest
from raftd.scheduler.future import Future
from raftd.workloads import keys
from raftd.workloads.status import QueueStatus
from tests.raftd.api.agent_keys import ROOT, UNIT, Agent
from tests.raftd.api.leasing import CALM
from tests.raftd.node.cluster import running
from tests.raftd.node.faults import hold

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
            yield session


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


@pytest.mark.parametrize("grace", [0, GRACE])
async def test_a_standby_is_dequeued_after_its_agent_has_been_away_too_long(host, holder, grace):
    standby = await Agent(host).join()
    async with connected(standby):
        if grace:
            await standby.api.leases.extend(standby.lease, **ROOT)
        await trio.sleep(0.1)
    await trio.sleep(grace + RESUME_TIMEOUT - 0.1)
    assert await leases_in_queue(holder) == [holder.lease, standby.lease]
    await trio.sleep(0.2)
    assert await leases_in_queue(holder) == [holder.lease]


async def test_a_new_agent_dequeues_its_predecessor_even_if_a_read_fails(host, holder, monkeypatch):
    agent = await Agent(host).join()
    agent.lease = (await agent.api.leases.grant(60_000, **ROOT)).id
    async with connected(agent):
        with monkeypatch.context() as patch:
            patch.setattr(host.node, "read", Mock(return_value=Future.failed(NoQuorum("down"))))
            await trio.sleep(0.1)
        await trio.sleep(0.3)
        assert await leases_in_queue(holder) == [holder.lease, agent.lease]


async def test_a_lagging_node_dequeues_nobody_behind_a_hold_that_it_has_not_applied(tmp_path):
    async with running(tmp_path, raft=CALM) as cluster:
        holder = await Agent(await cluster.leader()).join(QueueStatus.RUNS)
        host, _ = await cluster.followers()
        standby = await Agent(host).join()
        healed = hold(cluster, host, lambda message: isinstance(message, AppendEntriesRequest))
        await holder.say(QueueStatus.HELD)
        standby.api.locks.dequeue_dead_standbys(delay=0)
        await trio.sleep(0.1)
        healed.set()
        await trio.sleep(0.1)
        assert await leases_in_queue(holder) == [holder.lease, standby.lease]

"""A dead holder's lock is no evidence that its service runs, whatever happens to its member."""

import random
import shutil

import pytest
import trio

from raftd.api.auth.publishing import publish_node
from raftd.raft.changes import AddMember, DemoteMember, RemoveMember
from raftd.workloads.agents import RUNNING
from raftd.workloads.status import QueueStatus
from tests.raftd.api.agent_keys import ROOT, UNIT, Agent, of_the_unit
from tests.raftd.api.findings import found
from tests.raftd.node.cluster import running
from tests.raftd.node.membership import change

pytestmark = pytest.mark.usefixtures("free_mib")


@pytest.mark.parametrize("is_holder", [True, pytest.param(False, marks=pytest.mark.long)])
@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(n, marks=pytest.mark.long) for n in range(1, 3))]
)
async def test_replacing_a_dead_host_neither_hides_nor_invents_an_outage(
    autojump_clock, tmp_path, seed, is_holder
):
    rng = random.Random(seed)

    async def check(*, is_certain=True):
        """Only a removal or a new boot ID tells a dead host from a node that is restarting."""
        for _ in range(3):
            await trio.sleep(rng.choice((0.2, 0.5, 3)))
            seen = await found(cluster[rng.choice(survivors)])
            assert seen or not is_holder
            if is_certain or not is_holder:
                assert (("service-down", UNIT) in seen) == is_holder

    async with running(tmp_path) as cluster, trio.open_nursery() as nursery:
        await cluster.leader()
        dead, *survivors = rng.sample(cluster.names, 3)
        order = [dead, *survivors] if is_holder else [*survivors, dead]
        queue = {name: await Agent(cluster[name]).join() for name in order}
        await queue[order[0]].say(QueueStatus.RUNS)
        await queue[order[0]].report(RUNNING, boot="old")
        await cluster.crash(dead)
        await check(is_certain=False)
        leader = await cluster.leader()
        if rng.random() < 0.5:
            assert (await change(leader, DemoteMember(dead))).index
            await check(is_certain=False)
        assert (await change(leader, RemoveMember(dead))).index
        await check()
        added = await change(leader, AddMember(dead, f"tcp://{dead}.test:1", rng.random() < 0.5))
        await check(is_certain=False)
        shutil.rmtree(cluster[dead].directory)
        await cluster.join(dead, added.index)
        new = Agent(cluster[dead])
        nursery.start_soon(publish_node, cluster[dead].node, new.api.store, b"new")
        await check(is_certain=False)
        await new.join()
        await check()
        await new.api.leases.revoke(queue[dead].lease, **ROOT)
        await queue[survivors[0]].say(QueueStatus.RUNS)
        assert not await of_the_unit(leader)
        nursery.cancel_scope.cancel()

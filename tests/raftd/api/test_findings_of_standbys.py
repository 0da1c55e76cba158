"""A finding rules out a failover only if no standby could attempt one."""

import pytest
import trio

from raftd.workloads.status import Status
from tests.raftd.api.agent_keys import Agent, of_the_unit
from tests.raftd.node.cluster import running

pytestmark = pytest.mark.usefixtures("free_mib", "autojump_clock")


async def test_only_a_service_without_any_standby_cannot_fail_over(tmp_path):
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        other, _ = await cluster.followers()

        async def cause():
            no_standby = (await of_the_unit(leader))["service-no-standby"]
            assert no_standby.blocks_reboot
            return no_standby.cause

        await Agent(leader).join(Status.RUNS)
        assert "cannot fail over" in await cause()
        standby = await Agent(other).join()
        for state in (f"{Status.BROKEN}it has failed", Status.UNFIT, "has failed (exit-code)"):
            await standby.say(state)
            assert "may fail, because no standby is eligible" in await cause()
        await standby.say(Status.WAITS)
        cluster.network.isolate(leader.name, [other.name])
        await trio.sleep(4)
        assert f"may fail, because there is no response from {other.name}" in await cause()

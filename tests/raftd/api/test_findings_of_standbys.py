"""Findings about standbys: whether one could attempt a failover, and their preflight commands."""

import random

import pytest
import trio

from raftd.workloads.agents import RUNNING, WAITING
from raftd.workloads.status import QueueStatus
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

        await Agent(leader).join(QueueStatus.RUNS)
        assert "cannot fail over" in await cause()
        standby = await Agent(other).join()
        for state in (
            f"{QueueStatus.BROKEN}it has failed",
            QueueStatus.UNFIT,
            "has failed (exit-code)",
        ):
            await standby.say(state)
            assert "may fail, because no standby is eligible" in await cause()
        await standby.say(QueueStatus.WAITS)
        cluster.network.isolate(leader.name, [other.name])
        await trio.sleep(4)
        assert f"may fail, because there is no response from {other.name}" in await cause()


@pytest.mark.parametrize("seed", [0, pytest.param(1, marks=pytest.mark.long)])
async def test_only_a_working_holder_whose_standbys_all_fail_the_preflight_must_not_reboot(
    tmp_path, seed
):
    chance = random.Random(seed)
    async with running(tmp_path) as cluster:
        hosts = list(cluster.hosts.values())
        await cluster.leader()
        holder, *standbys = [await Agent(host).join() for host in hosts]
        outcomes = set()
        for _ in range(25):
            holder_status = chance.choice([QueueStatus.RUNS, QueueStatus.RUNS, QueueStatus.AILING])
            await holder.say(holder_status)
            await holder.report(RUNNING)
            failing, promising = [], []
            for host, standby in zip(hosts[1:], standbys, strict=True):
                status = chance.choice(
                    [QueueStatus.WAITS, QueueStatus.WAITS, f"{QueueStatus.BROKEN}it failed"]
                )
                failure = chance.choice(["", "status 1"])
                await standby.say(status)
                await standby.report(WAITING, preflight_failure=failure)
                if failure:
                    failing.append(host.name)
                elif status == QueueStatus.WAITS:
                    promising.append(host.name)
            is_pinned = holder_status is QueueStatus.RUNS and bool(failing) and not promising
            outcomes.add(is_pinned)
            for host in hosts:
                finding = (await of_the_unit(host)).get("preflight-failed")
                assert (finding is not None) == bool(failing)
                if finding is not None:
                    assert f"on {', '.join(failing)}: status 1" in finding.cause
                    assert finding.blocks_reboot == (is_pinned and host is hosts[0])
        assert outcomes == {True, False}

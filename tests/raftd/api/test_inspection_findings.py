"""The conditions under which the reports about local data and addresses become findings."""

import pytest

from raftd.workloads.agents import RESTARTING, RUNNING, WAITING
from raftd.workloads.status import QueueStatus
from tests.raftd.api.agent_keys import Agent, of_the_unit
from tests.raftd.node.cluster import running

pytestmark = pytest.mark.usefixtures("free_mib")


async def test_both_findings_need_a_standby_and_the_current_holder(autojump_clock, tmp_path):
    async with running(tmp_path) as cluster:
        host = await cluster.leader()
        holder = await Agent(cluster["n1"]).join(QueueStatus.RUNS)
        facts = {"local_data": ("/var/lib/app",), "controls": ("192.0.2.10 192.0.2.1", "")}
        await holder.report(RUNNING, **facts)
        assert set(await of_the_unit(host)) == {"service-no-standby"}
        standby = await Agent(cluster["n2"]).join()
        for phase, lease, ip, is_reported in (
            (RUNNING, holder.lease, "192.0.2.10", True),
            (RUNNING, holder.lease - 1, "192.0.2.10", False),
            (RUNNING, holder.lease, "192.0.2.11", False),
            (RESTARTING, holder.lease, "192.0.2.10", False),
        ):
            await holder.report(phase, **facts)
            await standby.report(WAITING, unreachable=(ip,), probed_lease=lease)
            found = await of_the_unit(host)
            assert "/var/lib/app on n1" in found["service-local-data"].cause
            assert ("address-unreachable" in found) == is_reported

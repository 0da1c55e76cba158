"""A set that an administrator has stopped is listed, and causes a finding only if it is active."""

import pytest

from raftd.workloads import keys, stops
from raftd.workloads.agents import RUNNING, WAITING
from raftd.workloads.set_records import Needs
from raftd.workloads.status import QueueStatus
from raftd.workloads.stops import Stop
from tests.raftd.api.agent_keys import ROOT, UNIT, of_the_unit, service

pytestmark = pytest.mark.usefixtures("free_mib")
STOPPED = stops.encode(Stop("alice@n3", 1, confirmed=True))


async def listed(app):
    status = await app.holder.api.health.status(**ROOT)
    return [(stopped.unit, stopped.by, stopped.confirmed) for stopped in status.stopped_units]


async def test_a_stopped_set_raises_no_alarm_even_without_agents(autojump_clock, tmp_path):
    async with service(tmp_path, Needs(local_data=("/var/lib/app",)), QueueStatus.WAITS) as app:
        await app.put(keys.STOPS + UNIT, STOPPED)
        await app.holder.say(QueueStatus.STOPPED)
        await app.holder.report(WAITING, machine="1")
        assert await of_the_unit(app.n1) == {}
        for agent in (app.holder, app.standby):
            await agent.api.leases.revoke(agent.lease, **ROOT)
            assert await of_the_unit(app.n1) == {}
        assert await listed(app) == [(UNIT, "alice@n3", True)]


async def test_an_agent_that_ignores_the_stop_is_reported(autojump_clock, tmp_path):
    async with service(tmp_path, Needs(), QueueStatus.WAITS) as app:
        await app.put(keys.STOPS + UNIT, STOPPED)
        await app.holder.report(RUNNING)
        assert "is from raftd 0.7" in (await of_the_unit(app.n1))["service-not-stopped"].cause
        assert await listed(app) == [(UNIT, "alice@n3", False)]


async def test_a_disk_that_is_still_in_use_is_reported(autojump_clock, tmp_path):
    async with service(tmp_path, Needs(), QueueStatus.STOPPED, in_use=("srv.mount",)) as app:
        await app.put(keys.STOPS + UNIT, STOPPED)
        await app.holder.api.leases.revoke(app.holder.lease, **ROOT)
        assert "n1 has not released" in (await of_the_unit(app.n1))["service-not-stopped"].cause

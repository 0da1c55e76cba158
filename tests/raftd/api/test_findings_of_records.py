"""The findings about a service that does not fail over automatically, to protect its data."""

import json

import pytest

from raftd.workloads import keys
from raftd.workloads.agents import RUNNING, WAITING
from raftd.workloads.set_records import Needs
from raftd.workloads.status import VETOED, QueueStatus
from tests.raftd.api.agent_keys import UNIT, of_the_unit, service
from tests.raftd.api.findings import found

pytestmark = pytest.mark.usefixtures("free_mib")
DATA = Needs(local_data=("/var/lib/app",))
VETO = f"{QueueStatus.CANNOT_START}{VETOED}its data is on n1"


async def test_local_data_blocks_only_the_reboot_of_its_host(autojump_clock, tmp_path):
    async with service(tmp_path, DATA, VETO) as app:
        findings = await of_the_unit(app.n1)
        assert set(findings) == {"service-local-data"}
        finding = findings["service-local-data"]
        assert "no failover, because its data in /var/lib/app" in finding.cause
        assert "`raftctl units record app.service --accept local-data`" in finding.cause
        assert finding.blocks_reboot
        assert not (await of_the_unit(app.n2))["service-local-data"].blocks_reboot


async def test_unrecorded_data_is_reported_only_for_a_holder_of_0_7(autojump_clock, tmp_path):
    async with service(tmp_path, Needs(), QueueStatus.WAITS) as app:
        await app.holder.report(RUNNING, machine="1", local_data=DATA.local_data)
        assert await of_the_unit(app.n1) == {}
        await app.holder.report(RUNNING, local_data=DATA.local_data)
        finding = (await of_the_unit(app.n1))["service-local-data"]
        assert "another host would start without it" in finding.cause


async def test_a_blocked_reboot_is_reported_until_the_next_boot(autojump_clock, tmp_path):
    async with service(tmp_path, DATA, VETO) as app:
        await app.put(f"{keys.BLOCKED_REBOOTS}n1", "first")
        finding = (await found(app.n1))["reboot-blocked", "n1"]
        assert (finding.command, finding.host) == ("raftctl reboot --accept-outage", "n1")
        await app.holder.report(RUNNING, machine="1", boot="second")
        assert ("reboot-blocked", "n1") not in await found(app.n1)


async def test_two_local_disks_at_one_mount_point_are_local_data(autojump_clock, tmp_path):
    async with service(tmp_path, Needs({"srv.mount": "1234"}), VETO) as app:
        await app.standby.report(WAITING, machine="2", local_data=("/srv",))
        assert "its data in /srv" in (await of_the_unit(app.n1))["service-local-data"].cause


async def test_an_unfenced_disk_is_reported_until_its_risk_is_accepted(autojump_clock, tmp_path):
    async with service(
        tmp_path, DATA.accepting(["local-data"]), QueueStatus.WAITS, ("a.mount",)
    ) as app:
        findings = await of_the_unit(app.n1)
        assert set(findings) == {"service-manual-failover"}
        assert "--fence" in findings["service-manual-failover"].cause
        accepted = DATA.accepting(["local-data", "unfenced-disk"])
        await app.put(keys.needs_of(UNIT), json.dumps(accepted._asdict()))
        assert await of_the_unit(app.n1) == {}


async def test_an_agent_that_ignores_the_record_cannot_be_muted(autojump_clock, tmp_path):
    async with service(tmp_path, DATA, QueueStatus.WAITS) as app:
        await app.standby.report(WAITING)
        finding = (await of_the_unit(app.n1))["service-setup"]
        assert ("the agent on n2" in finding.cause, finding.never_muted) == (True, True)

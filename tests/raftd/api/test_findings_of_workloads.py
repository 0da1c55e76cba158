"""The daemon judges the records that raftctl keeps about services, jobs and reboots."""

import json
import os

import pytest
import trio

from raftd import job_host
from raftd.api.api import Api
from raftd.api.base.access import DAEMON, Caller
from raftd.errors import NotPermitted
from raftd.state_machine.kv.locks import key_of
from raftd.workloads import keys, reboots
from raftd.workloads.keys import SERVICES
from raftd.workloads.status import QueueStatus
from tests.raftd.api.findings import found, health, later
from tests.raftd.node.cluster import NOON, running

pytestmark = pytest.mark.usefixtures("free_mib")
BROKEN = f"{QueueStatus.BROKEN}has failed"
ROOT = {"caller": DAEMON, "timeout": 5}
UNITS = {
    # the states on n1, n2 and n3; the finding; whether it keeps n1 from rebooting
    "fine": ((QueueStatus.RUNS, QueueStatus.WAITS), None, False),
    "starting": ((QueueStatus.WAITS, QueueStatus.WAITS), None, False),
    "part": ((f"{QueueStatus.PART}fine",), None, False),
    "abandoned": ((), "service-down", False),
    "failed": ((BROKEN, BROKEN), "service-down", False),
    "retried": ((QueueStatus.WAITS, BROKEN), "service-down", False),
    "ailing": ((QueueStatus.AILING, QueueStatus.WAITS), "service-ailing", False),
    "alone": ((QueueStatus.RUNS,), "service-no-standby", True),
    "unfit": ((QueueStatus.RUNS, QueueStatus.UNFIT, BROKEN), "service-no-standby", True),
    "one-broken": ((QueueStatus.RUNS, BROKEN, QueueStatus.WAITS), "standby-broken", False),
    "held": ((QueueStatus.HELD_SILENT, QueueStatus.WAITS), "service-held", True),
}


@pytest.mark.long
async def test_each_state_of_a_service_has_its_finding(autojump_clock, tmp_path):
    async with running(tmp_path) as cluster:
        await cluster.leader()
        for unit, (said, _, _) in UNITS.items():
            await cluster["n1"].put(SERVICES + unit, "{}")
            for name, state in zip(cluster.names, said, strict=False):
                api = Api(cluster[name].node, reload=bool)
                lease = (await api.leases.grant(86_400_000, **ROOT)).id
                key = key_of(f"{keys.UNITS}{unit}".encode(), lease)
                await api.store.put(key, state.encode(), lease, **ROOT)
        await trio.sleep(1)
        expected = {(code, unit): blocks for unit, (_, code, blocks) in UNITS.items() if code}
        assert {key: f.blocks_reboot for key, f in (await found(cluster["n1"])).items()} == expected
        assert not any(each.blocks_reboot for each in (await found(cluster["n2"])).values())
        later(cluster, 100)
        await cluster.crash("n2")
        await trio.sleep(6)
        seen = await found(cluster["n1"])
        assert seen.keys() >= {("service-down", "starting"), ("service-no-standby", "fine")}
        with pytest.raises(NotPermitted):
            await health(cluster["n1"]).status(caller=Caller.remote("patroni"))


async def test_each_record_of_a_job_has_its_finding(autojump_clock, tmp_path):
    async with running(tmp_path) as cluster:
        await cluster.leader()

        async def record(node, job, **fields):
            await cluster[node].put(
                f"raftd/jobs/{job}", json.dumps({"run": job, "every_ms": 10**6} | fields)
            )

        gone = job_host.identify(str(2**22 + 1))
        await record(
            "n1", "fine", result="success", started_ms=int((NOON + trio.current_time()) * 1000)
        )
        await record(
            "n2",
            "failed",
            result="exit status 1",
            started_ms=int((NOON + trio.current_time()) * 1000),
        )
        now_ms = int((NOON + trio.current_time()) * 1000)
        for job, overdue_ms in (("weekdays", 4 * 10**6), ("strict", 10**6 + 1)):
            await record("n1", job, result="success", started_ms=now_ms, overdue_ms=overdue_ms)
        await record("n1", "runs", process=job_host.identify(str(os.getpid())), tracked=True)
        await record("n1", "killed", process=gone)
        await record("n2", "it's rebooted", boot="a")
        await cluster["n2"].put(f"{keys.BOOTS}n2", "b")
        await record("n2", "newer", boot="c")
        await record("n3", "silent")
        await cluster["n1"].put("raftd/jobs/junk", "[" * 5000)
        await cluster["n1"].put("raftd/jobs/nameless", '{"every_ms": 1000000}')
        await record("n1", "prophecy", result="success", started_ms=2**45)
        await trio.sleep(1)
        seen = await found(cluster["n1"])
        assert list(seen) == [
            *(("job-failed", job) for job in ("failed", "junk", "nameless", "prophecy")),
            *(("job-lost", job) for job in ("it's rebooted", "killed")),
        ]
        assert seen["job-failed", "failed"].host == "n2"
        assert "`raftctl jobs failed --rerun`" in seen["job-failed", "failed"].cause
        assert seen["job-lost", "it's rebooted"].command.endswith("""'"'"'s rebooted' --rerun""")
        assert "still be running" not in seen["job-lost", "it's rebooted"].cause
        assert "still be running" in seen["job-lost", "killed"].cause
        assert "on any one host" in seen["job-lost", "killed"].cause
        await cluster.crash("n3")
        await trio.sleep(20)
        later(cluster, 1000)
        seen = await found(cluster["n1"])
        assert [job for code, job in seen if code == "job-overdue"] == ["strict"]
        later(cluster, 1000)
        seen = await found(cluster["n1"])
        assert seen.keys() >= {("job-lost", "silent"), ("job-overdue", "fine")}
        assert ("job-overdue", "weekdays") not in seen
        assert "has not finished, so no other run can start" in seen["job-overdue", "runs"].cause


async def test_a_service_that_has_not_come_back_is_reported_immediately(autojump_clock, tmp_path):
    async with running(tmp_path) as cluster:
        turn = {"node": "n2", "boot": "a", "drained": False, "failed": ["a b.service"]}
        await cluster["n1"].put(keys.REBOOT, json.dumps(turn))
        await trio.sleep(1)
        stuck = (await found(cluster["n1"]))["reboot-stuck", "n2"]
        assert stuck.command == "systemctl status -- 'a b.service'"


async def test_a_stuck_reboot_blocks_the_others(autojump_clock, tmp_path):
    async with running(tmp_path) as cluster:
        await cluster["n1"].put(keys.REBOOT, '{"node": "n2", "boot": "a", "drained": false}')
        await trio.sleep(1)
        assert await found(cluster["n1"]) == {}
        later(cluster, 1801)
        for name, host in cluster.hosts.items():
            assert (await found(host))["reboot-stuck", "n2"].blocks_reboot == (name != "n2")


@pytest.mark.parametrize("error_s", [-86_400, 86_400])
async def test_the_leaders_wrong_clock_is_the_only_finding(autojump_clock, tmp_path, error_s):
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        leader.clock_error += error_s
        now_ms = int((NOON + trio.current_time()) * 1000)
        await leader.put(
            keys.REBOOT, reboots.encode(reboots.Turn("n2", "a", False, now_ms)).decode()
        )
        claim = {"run": "a", "every_ms": 10**6, "started_ms": now_ms}
        await leader.put(f"{keys.JOBS}backup", json.dumps(claim))
        await trio.sleep(1)
        for host in cluster.hosts.values():
            assert list(await found(host)) == [("clock-wrong", leader.name)]
        later(cluster, 2001)
        assert (await found(leader)).keys() >= {("reboot-stuck", "n2"), ("job-overdue", "backup")}

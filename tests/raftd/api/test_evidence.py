"""OK needs evidence: what real nodes find in the keys of agents, while a set moves at random."""

import random

import pytest
import trio

from raftd.api.api import Api
from raftd.api.kv.store import Store
from raftd.errors import NoQuorum
from raftd.node.admin import clocks
from raftd.workloads import agents, keys, services
from raftd.workloads.agents import (
    CLAIMING,
    FENCE_MISSING,
    FENCE_ON,
    RESTARTING,
    RUNNING,
    STARTING,
    STOPPING,
    UNFENCED,
    WAITING,
)
from raftd.workloads.fact_codes import AgentFact, Code
from raftd.workloads.services import Move
from raftd.workloads.status import QueueStatus
from tests.raftd.api.agent_keys import ROOT, UNIT, Agent, of_the_unit
from tests.raftd.api.findings import found, later
from tests.raftd.node.cluster import running

pytestmark = pytest.mark.usefixtures("free_mib")
NEXT = {
    CLAIMING: (STARTING,),
    STARTING: (RUNNING, RUNNING, STARTING, STOPPING),
    RUNNING: (RUNNING, RESTARTING, STOPPING),
    RESTARTING: (RUNNING, STOPPING),
    STOPPING: (STOPPING, WAITING, WAITING),
}


@pytest.mark.parametrize("seed", range(2))
@pytest.mark.long
async def test_only_a_long_outage_of_a_service_causes_a_finding(autojump_clock, tmp_path, seed):
    rng, seen = random.Random(seed), set()
    async with running(tmp_path) as cluster:
        await cluster.leader()
        queue = [await Agent(host).join() for host in cluster.hosts.values()]
        phase, down_s = CLAIMING, 0
        for step in range(60):
            phase = rng.choice(NEXT[phase])
            if phase == WAITING:
                queue.append(await queue.pop(0).join())
                await queue[-1].report(WAITING)
                phase = CLAIMING
            await queue[0].report(phase, reset_ms=step)  # any change renews the key
            if phase == RUNNING:
                await queue[0].say(QueueStatus.RUNS)
            seconds = rng.choice((0, 6, 12, 12, 100))
            later(cluster, seconds)
            leader = (await cluster.leader()).node  # it accepts a jump once the others confirm it
            await clocks.refresh(leader.core, leader.peers)
            down_s = 0 if phase == RUNNING else down_s + seconds
            codes = set(await of_the_unit(cluster[rng.choice(cluster.names)]))
            if down_s > 20:
                assert codes in ({"service-down"}, {"service-slow"}), (step, phase, down_s)
                assert down_s <= 90 or codes == {"service-down"}, (step, phase, down_s)
            elif down_s <= 12:
                assert not codes, (step, phase, down_s)
            seen |= codes
    assert seen == {"service-down", "service-slow"}


MASKED = {"obstacles": ("app.service is masked",)}
CLIENT = {"facts": (AgentFact(Code.UNPROTECTED, "app.service runs `docker run`"),)}
UNUSED = {"facts": (AgentFact(Code.SETTINGS_NOT_IN_USE, "is not in use"),)}
NOTIFY = {"facts": (AgentFact(Code.NOTIFY_FAILED, "it timed out"),)}
CASES = [
    # the reports of holder and standby, the standby's state, the finding and words in it
    ({}, None, QueueStatus.WAITS, None, ""),
    ({}, {"units": ()}, QueueStatus.WAITS, None, ""),
    ({}, {"units": (UNIT,)}, QueueStatus.WAITS, "standby-differs", "on n2: lacks srv.mount"),
    ({"fence": FENCE_ON}, {}, QueueStatus.WAITS, "standby-differs", "lacks fence = true"),
    (
        {"fence": UNFENCED},
        {"fence": FENCE_ON},
        QueueStatus.WAITS,
        "service-unfenced",
        "without the fencing",
    ),
    (
        {"conflicts": (("192.0.2.9", "02:00"),)},
        {},
        QueueStatus.WAITS,
        "address-conflict",
        "02:00 also has",
    ),
    ({}, UNUSED, QueueStatus.WAITS, "service-setup", "on n2: is not in use"),
    ({}, NOTIFY, QueueStatus.WAITS, "notify-failed", "on n2: it timed out"),
    ({}, {"check": "pending"}, QueueStatus.UNFIT, "service-no-standby", "has no result yet"),
    ({"failed_jobs": ("a.service",)}, {}, QueueStatus.WAITS, "side-job-failed", "-u a.service"),
    (MASKED, {}, QueueStatus.WAITS, "service-setup", "a restart would fail"),
    (
        {},
        MASKED,
        f"{QueueStatus.CANNOT_START}masked",
        "service-no-standby",
        "systemctl status app.service",
    ),
    (
        {"fence": FENCE_ON},
        {"fence": FENCE_MISSING},
        f"{QueueStatus.CANNOT_START}no keeper",
        "service-no-standby",
        "raftd-fence@",
    ),
    ({}, {}, QueueStatus.UNFIT, "service-no-standby", QueueStatus.UNFIT),
    ({}, {"exclusive": True}, QueueStatus.UNFIT, None, ""),
    ({}, CLIENT, QueueStatus.WAITS, "service-unprotected", "on n2: app.service runs `docker run`"),
    (CLIENT, CLIENT, QueueStatus.WAITS, "service-unprotected", "on n1, n2: app.service runs"),
]


@pytest.mark.long
async def test_the_reports_of_agents_cause_the_expected_findings(autojump_clock, tmp_path):
    async with running(tmp_path) as cluster:
        await cluster.leader()
        holder, standby = await Agent(cluster["n1"]).join(QueueStatus.RUNS), Agent(cluster["n2"])
        for ours, theirs, state, code, words in CASES:
            await holder.report(RUNNING, **ours)
            await standby.join(state)
            if theirs is not None:  # the agent has not reported yet
                await standby.report(WAITING, **theirs)
            seen = await of_the_unit(cluster["n1"])
            assert list(seen) == ([code] if code else []), (ours, theirs)
            for each in seen.values():
                assert words in f"{each.cause} {each.command}"
                assert each.blocks_reboot == (code == "service-no-standby")


async def test_an_agent_of_another_version_is_reported_until_its_reload(autojump_clock, tmp_path):
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        holder = await Agent(cluster["n1"]).join(QueueStatus.RUNS)
        await holder.report(RUNNING)
        standby = await Agent(cluster["n2"]).join()
        assert not await found(leader), "a new agent has not reported yet"
        for version in ("", "0.5.9"):
            await standby.report(WAITING, version=version)
            mixed = (await found(leader))["versions-mixed", "cluster"]
            assert mixed.cause.endswith("another version; on n2: app.service")
            assert mixed.host == "n2"
        await standby.report(WAITING)
        assert not await found(leader)


async def test_a_report_from_an_earlier_boot_does_not_count_as_a_running_service(
    autojump_clock, tmp_path
):
    async with running(tmp_path, 1) as cluster:
        host = await cluster.leader()
        await host.put(f"{keys.BOOTS}n1", "earlier")
        await (await Agent(host).join(QueueStatus.RUNS)).report(RUNNING, boot="a")
        assert not await of_the_unit(host)
        for boot, expected in (("b", ["service-down"]), ("a", [])):
            await host.put(f"{keys.BOOTS}n1", boot)
            assert list(await of_the_unit(host)) == expected
        await Agent(host).join()
        assert list(await of_the_unit(host)) == ["service-down"]


async def test_a_held_set_whose_host_is_gone_is_down(autojump_clock, tmp_path):
    async with running(tmp_path) as cluster:
        asked, (host, _) = await cluster.leader(), await cluster.followers()
        agent = await Agent(host).join(QueueStatus.HELD)
        await Agent(host).join(QueueStatus.HELD_SILENT)
        assert list(await of_the_unit(asked)) == ["service-held"]
        await agent.api.leases.revoke(agent.lease, **ROOT)
        assert list(await of_the_unit(asked)) == ["service-held"]
        await cluster.crash(host.name)
        await trio.sleep(6)
        seen = await of_the_unit(asked)
        assert list(seen) == ["service-down", "service-held"]
        assert f"raftctl units resume --force {UNIT}" in seen["service-down"].cause


async def test_only_a_failover_gets_a_time_and_a_unit_without_agents_can_be_forgotten(
    autojump_clock, tmp_path
):
    async with running(tmp_path, 1) as cluster:
        host = await cluster.leader()
        for reason, counts in ((services.UNRECORDED, True), (services.RETURNED, False)):
            await host.put(keys.SERVICES + UNIT, services.encode(Move("n1", "n2", reason)))
            read = await Api(host.node, reload=bool).health.workloads()
            assert bool(read.units[UNIT].failover_ms) == counts
        assert f"raftctl units forget {UNIT}" in (await of_the_unit(host))["service-down"].cause


async def test_the_status_needs_no_more_queries_for_more_units(autojump_clock, tmp_path):
    """Each query waits 0.1 s for its thread, as on a busy host."""
    async with running(tmp_path, 1) as cluster:
        host = await cluster.leader()
        agent, plain = await Agent(host).join(QueueStatus.RUNS), host.offload
        units = [f"unit{number}.service" for number in range(12)]
        for unit in units:
            await agent._put(keys.place_of(unit, agent.lease), QueueStatus.RUNS)
            await host.put(keys.SERVICES + unit, services.encode(Move("n1", "n2", "has failed")))
        for other in ("raftd/units", "raftd/units-old/app.service", "mine"):
            await agent._put(f"{other}/{agent.lease:x}", "has failed")

        async def offload(function, *args):
            await trio.sleep(0.1 * (getattr(function, "__name__", "") == "_answers_of"))
            return await plain(function, *args)

        host.offload = offload
        assert await found(host) == {}
        assert set((await agent.api.health.workloads(timeout=5)).units) == {UNIT, *units}


@pytest.mark.long
async def test_the_status_reports_queries_that_fail_while_others_time_out(
    autojump_clock, tmp_path, monkeypatch
):
    rng = random.Random(0)

    async def read(*_, timeout, **__):
        with trio.CancelScope(shield=rng.random() < 0.5):
            await trio.sleep(timeout * rng.choice((0.5, 1, 1.5)))
        raise NoQuorum("the disk is slow")

    async with running(tmp_path, 1) as cluster:
        host = await cluster.leader()
        health = Api(host.node, reload=bool).health
        monkeypatch.setattr(Store, "range", read)
        for _ in range(30):
            assert [each.code for each in (await health.status(**ROOT)).findings] == ["not-ready"]


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2))
async def test_an_outage_stays_a_finding_until_the_next_start_has_ended(
    autojump_clock, tmp_path, seed
):
    rng = random.Random(seed)
    async with running(tmp_path, 1) as cluster:
        host = await cluster.leader()
        agent = await Agent(host).join(QueueStatus.RUNS)
        await agent.report(RUNNING)
        for is_orderly, gap_s in rng.sample([(a, b) for a in (False, True) for b in (1, 25)], 4):
            if is_orderly:
                await agent.report(STOPPING)
            await agent.join()
            await trio.sleep(gap_s)
            await agent.join()
            expected = [] if is_orderly and gap_s < 20 else ["service-slow"]
            assert list(await of_the_unit(host)) == expected  # A busy agent reports late.
            for phase in (*rng.sample([WAITING, CLAIMING], rng.randrange(2)), STARTING):
                await agent.report(phase)
                assert list(await of_the_unit(host)) == expected
            await agent.say(QueueStatus.RUNS)
            await agent.report(RUNNING)
            assert not await of_the_unit(host)


@pytest.mark.parametrize("phase", [STOPPING, RESTARTING, STARTING])
async def test_a_set_that_may_not_have_served_stays_a_finding_while_it_changes(
    autojump_clock, tmp_path, phase
):
    async with running(tmp_path, 1) as cluster:
        host = await cluster.leader()
        agent = await Agent(host).join(QueueStatus.RUNS)
        for before, expected in (
            ({"phase": RUNNING}, []),
            ({"phase": RUNNING, "units": (UNIT,)}, ["service-slow"]),
            ({"phase": RUNNING, "facts": (AgentFact(Code.SET_INCOMPLETE, "a"),)}, ["service-slow"]),
            ({"phase": RUNNING, "facts": (AgentFact(Code.UNCODED, "a"),)}, ["service-slow"]),
            ({"phase": RUNNING, **UNUSED}, []),
            ({"phase": agents.HOLDING}, ["service-slow"]),
        ):
            await agent.report(**before)
            await agent.report(phase)
            assert list(await of_the_unit(host)) == expected, before

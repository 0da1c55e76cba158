"""The mute of a code with many causes hides the harmless ones, but never a dangerous one."""

import random

import pytest

from raftd.findings import Fact
from raftd.workloads import disks
from raftd.workloads.agents import RUNNING, WAITING
from raftd.workloads.fact_codes import CODES, AgentFact
from raftd.workloads.status import QueueStatus
from tests.raftd.api.agent_keys import Agent, of_the_unit
from tests.raftd.api.findings import found
from tests.raftd.ha.disk_host import IN_SYNC, RECORD
from tests.raftd.node.cluster import running

pytestmark = pytest.mark.usefixtures("free_mib", "autojump_clock")
PERMANENT = '{"until_ms": 0}'
# These codes are stored, so the test does not take them from the source.
DANGEROUS = ["shared-helper", "set-refused", "set-incomplete", "unit-file-deleted", "", "later"]
HARMLESS = [code for code in CODES if code not in DANGEROUS]
USERS_TEXTS = [
    "app.service",
    "/srv/its set has grown",
    "can run without the lock.mount",
    "/etc/has changed, and is not in use",
    '", "unit-enabled"]]',
    "\N{EURO SIGN}\\",
]


async def test_a_mute_hides_only_the_harmless_faults_of_a_disk(tmp_path):
    dice = random.Random(1)
    faults = {
        "writes are not protected": {"problem": "other options"},
        "its id is": {"ids": ("8",)},
    }
    healthy = disks.Report(IN_SYNC, ids=("7",))
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        record = RECORD._replace(hosts=("n1", "n2"), copies=("n1", "n2"), owners=("user shop",))
        await leader.put("raftd/disks/shop", disks.encode(record))
        await leader.put("raftd/mutes/replica-setup/shop", PERMANENT)
        await leader.put("raftd/replicas/shop/n1", disks.encode(healthy))
        without_daemon = (await found(leader))["replica-setup", "shop"]
        assert without_daemon.cause.startswith("the replica daemon on n2 is not running")
        assert not without_daemon.muted
        for count in [0, 1, 2] * 3:
            dangers = dice.sample(list(faults), count)
            report = healthy._replace(outside_link="/srv/shop/tools -> /usr/local/tools")
            for danger in dangers:
                report = report._replace(**faults[danger])
            await leader.put("raftd/replicas/shop/n2", disks.encode(report))
            setup = (await found(leader))["replica-setup", "shop"]
            assert setup.muted == (not dangers)
            for danger in dangers:
                assert setup.cause.index(danger) < setup.cause.index("/usr/local/tools")


async def test_a_mute_hides_only_the_harmless_warnings_of_agents(tmp_path):
    dice = random.Random(1)
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        holder = await Agent(cluster["n1"]).join(QueueStatus.RUNS)
        standby = await Agent(cluster["n2"]).join()
        for code in ("service-setup", "service-unprotected", "notify-failed"):
            await leader.put(f"raftd/mutes/{code}", PERMANENT)
        for last in (HARMLESS + DANGEROUS) * 3:
            codes = [*dice.sample(HARMLESS, 3), last]
            dice.shuffle(codes)
            facts = [AgentFact(code, f"{code}: {dice.choice(USERS_TEXTS)}") for code in codes]
            await holder.report(RUNNING, facts=tuple(facts[:2]))
            await standby.report(WAITING, facts=tuple(facts[2:]))
            findings = (await of_the_unit(leader)).values()
            assert all(any(fact.text in each.cause for each in findings) for fact in facts)
            active = [each.code for each in findings if not each.muted]
            assert active == ([] if last in HARMLESS else ["service-setup"]), facts


@pytest.mark.parametrize(
    ("code", "harmless", "danger"),
    [
        ("member-warning", "cannot listen on 192.0.2.1", "n9 belongs to another cluster"),
        (
            "certificate",
            'a certificate of the client "app" has expired',
            "n2.pem: certificate has expired",
        ),
    ],
)
async def test_a_mute_hides_only_the_harmless_warnings_of_another_member(
    tmp_path, code, harmless, danger
):
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        other, _ = await cluster.followers()
        facts = [Fact(code, harmless)]
        other.node.examination.add_source(lambda: facts)
        await leader.put(f"raftd/mutes/{code}", PERMANENT)
        assert (await found(leader))[code, other.name].muted
        facts.append(Fact(code, danger, never_muted=True))
        joined = (await found(leader))[code, other.name]
        assert not joined.muted
        assert joined.cause == f"{danger}. Also: {harmless}"

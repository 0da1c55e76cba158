"""The mute of a code with many causes hides the harmless ones, but never a dangerous one."""

import random

import pytest
from msgspec.structs import replace

from raftd import __version__
from raftd.findings import Fact
from raftd.node.admin.status import Status as StatusView
from raftd.workloads import disks
from raftd.workloads.agents import RUNNING, WAITING
from raftd.workloads.status import Status
from tests.raftd.api.agent_keys import Agent, of_the_unit
from tests.raftd.api.findings import found
from tests.raftd.ha.disk_host import IN_SYNC, RECORD
from tests.raftd.node.cluster import running

pytestmark = pytest.mark.usefixtures("free_mib", "autojump_clock")
PERMANENT = '{"until_ms": 0}'
# Released agents store these sentences, so the test does not take them from the source.
HARMLESS = [
    "app.service is enabled, and would start at boot without the lock if the agent were disabled",
    "/etc/raftd/units/app.toml has changed, and is not in use until `systemctl reload`",
    "its check does not run on standbys, because the set also has a.mount",
]
DANGEROUS = [
    "its storage helper lvm.service can run without the lock, because db.service also needs it",
    "the agent's next start will be refused: a and b both need c, so it could run on two hosts",
    "/etc/disk.conf was deleted, which changes the set at the next boot: restore the file",
    "its set has grown, and does not run whole until `systemctl start srv.mount`",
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
        holder = await Agent(cluster["n1"]).join(Status.RUNS)
        standby = await Agent(cluster["n2"]).join()
        await leader.put("raftd/mutes/service-setup", PERMANENT)
        for last in (HARMLESS + DANGEROUS) * 2:
            texts = [*HARMLESS, last]
            dice.shuffle(texts)
            await holder.report(RUNNING, settings=texts[0], warnings=(texts[1],))
            await standby.report(WAITING, settings=texts[2], warnings=(texts[3],))
            setup = (await of_the_unit(leader))["service-setup"]
            assert setup.muted == (last in HARMLESS)
            assert all(text in setup.cause for text in texts)


@pytest.mark.parametrize("version", ["0.6.0", __version__])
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
    tmp_path, version, code, harmless, danger
):
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        other, _ = await cluster.followers()
        view = other.node.status_view
        view.report = lambda: replace(StatusView.report(view), version=version)
        facts = [Fact(code, harmless)]
        other.node.examination.add_source(lambda: facts)
        await leader.put(f"raftd/mutes/{code}", PERMANENT)
        assert (await found(leader))[code, other.name].muted
        facts.append(Fact(code, danger, never_muted=version == __version__))
        joined = (await found(leader))[code, other.name]
        assert not joined.muted
        assert joined.cause == f"{danger}. Also: {harmless}"

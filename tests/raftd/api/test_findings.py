"""Each fault of a member has its finding, whichever node is asked, and none when it is over."""

import errno
import os
import re
import shutil

import msgspec
import pytest
import trio

from raftd.findings import Fact
from raftd.node.diagnosis import host as files
from raftd.storage.disk import DiskFull
from raftd.workloads.finding_codes import CODES, STOPPED_NODE_CODES, Blocks
from tests.raftd.api.findings import found, health, later
from tests.raftd.node.cluster import running
from tests.raftd.node.faults import failing
from tests.support.paths import REPOSITORY

pytestmark = pytest.mark.usefixtures("free_mib")
TIGHT = ("no-tolerance", "cluster")


@pytest.mark.parametrize("count", [1, 2, 3])
async def test_a_healthy_cluster_has_no_findings(autojump_clock, tmp_path, count):
    async with running(tmp_path, count) as cluster:
        await (await cluster.leader()).put("a", "1")
        await trio.sleep(1)
        later(cluster, 40)
        for host in cluster.hosts.values():
            assert await found(host) == {}
            assert await health(host).why_not_ready() is None


async def test_a_quorum_with_only_priority_0_reports_no_leader_until_the_election(
    autojump_clock, tmp_path
):
    async with running(tmp_path, 2, priorities={"n1": 0, "n2": 0}) as cluster:
        assert "an election" in (await found(cluster["n1"]))["no-leader", "cluster"].cause
        assert not await found(await cluster.leader())


async def test_a_partition_is_reported_on_both_sides_until_it_heals(autojump_clock, tmp_path):
    async with running(tmp_path) as cluster:
        away, other = await cluster.followers()
        cluster.network.isolate(away.name, cluster.names)
        await other.put("a", "1")
        await trio.sleep(3)
        later(cluster, 40)
        seen = await found(other)
        assert list(seen) == [("member-down", away.name), TIGHT]
        assert [each.blocks_reboot for each in seen.values()] == [False, True]
        assert [code for code, _ in await found(away)] == ["no-quorum", *["member-down"] * 2]
        assert (await health(away).why_not_ready()).code == "not-ready"
        assert await health(other).why_not_ready() is None
        cluster.network.heal()
        await trio.sleep(4)
        assert await found(away) == {}


async def test_a_one_way_partition_is_reported_as_link_down_instead_of_member_down(
    autojump_clock, tmp_path
):
    async with running(tmp_path) as cluster:
        leader, (deaf, other) = await cluster.leader(), await cluster.followers()
        cluster.network.addresses[deaf.name] = "nowhere"
        await trio.sleep(4)
        for asked in (leader, other, deaf):
            seen = await found(asked)
            assert "one-way" in seen["link-down", deaf.name].cause
            assert ("member-down", deaf.name) not in seen
            assert (("not-ready", asked.name) in seen) == (asked is deaf)


async def test_a_voter_that_the_leader_cannot_reach_adds_no_fault_tolerance(
    autojump_clock, tmp_path
):
    async with running(tmp_path) as cluster:
        leader, (away, other) = await cluster.leader(), await cluster.followers()
        cluster.network.isolate(leader.name, [away.name])
        await trio.sleep(4)
        seen = await found(other)
        assert list(seen) == [("link-down", away.name), TIGHT]
        assert seen[TIGHT].blocks_reboot


async def test_a_blocked_link_blocks_a_reboot_although_another_node_reports_the_same(tmp_path):
    """Neither n1 nor n2 can open a connection to n3. A status keeps only one finding for each code
    and subject, and at n2 that must be n2's own, because only that one blocks a reboot of n2."""

    def link_to_n3_is_blocked():
        return [Fact("link-blocked", "cannot open a new connection", subject="n3")]

    async with running(tmp_path) as cluster:
        await cluster.leader()
        for name in ("n1", "n2"):
            cluster[name].node.examination.add_source(link_to_n3_is_blocked)
        for host in cluster.hosts.values():
            assert (await found(host))["link-blocked", "n3"].blocks_reboot, host.name


async def test_a_broken_link_between_followers_is_reported_as_a_partial_partition(
    autojump_clock, tmp_path
):
    async with running(tmp_path) as cluster:
        one, two = await cluster.followers()
        cluster.network.isolate(one.name, [two.name])
        await trio.sleep(2.5)
        assert "partial" in (await found(one))["link-down", two.name].cause


@pytest.mark.long
async def test_full_stalled_slow_and_low_disks_each_have_a_finding(
    autojump_clock, tmp_path, free_mib
):
    async with running(tmp_path) as cluster:
        leader, (sick, _) = await cluster.leader(), await cluster.followers()
        mend = failing(sick, DiskFull("write", tmp_path, errno.ENOSPC))
        await leader.put("a", "1")
        assert list(await found(leader)) == [("disk-full", sick.name), TIGHT]
        assert not (await found(sick))[TIGHT].blocks_reboot
        mend()
        await trio.sleep(2.5)
        sick.stalled = trio.Event()
        await leader.put("a", "2")
        await trio.sleep(2.5)
        assert list(await found(leader)) == [("disk-stalled", sick.name), TIGHT]
        sick.stalled.set()
        await trio.sleep(2.5)
        assert list(await found(leader)) == [("disk-slow", sick.name)]
        for _ in range(25):
            await sick.put("a", "3")
            await trio.sleep(0.05)
        assert await found(leader) == {}
        free_mib(900)
        assert list(await found(leader)) == [("disk-low", name) for name in cluster.names]


async def test_a_follower_that_applies_nothing_is_reported_as_behind_after_a_delay(
    autojump_clock, tmp_path
):
    async with running(tmp_path) as cluster:
        leader, (stuck, _) = await cluster.leader(), await cluster.followers()
        async with stuck.node.core.machine_lock:
            await leader.put("a", "1")
            await trio.sleep(1)
            assert await found(leader) == {}
            later(cluster, 30)
            assert list(await found(leader)) == [("follower-behind", stuck.name)]


async def test_diverged_and_wiped_nodes_each_have_a_finding(autojump_clock, tmp_path):
    async with running(tmp_path) as cluster:
        leader, (sick, _) = await cluster.leader(), await cluster.followers()
        sick.node.core.health.distrust_state("its state differs")
        assert (await found(leader))["state-diverged", sick.name].command == "raftctl reseed"
        assert ("not-ready", sick.name) in await found(sick)
        await cluster.crash(sick.name)
        shutil.rmtree(sick.directory)
        await cluster.start(sick.name)
        await trio.sleep(4)
        for asked in (leader, sick):
            assert "wiped" in (await found(asked))["member-refused", sick.name].cause


async def test_a_wrong_clock_a_certificate_warning_and_mixed_limits_identify_their_host(
    autojump_clock, tmp_path
):
    async with running(tmp_path, started=("n1", "n3")) as cluster:
        shared = cluster.settings.shared | {"limits.entry_bytes": 4096}
        cluster.settings = msgspec.structs.replace(cluster.settings, shared=shared)
        await cluster.start("n2")
        await cluster.leader()
        cluster["n2"].clock_error, cluster["n2"].warning = 5, "it expires"
        seen = await found(cluster["n1"])
        assert [code for code, _ in seen] == ["clock-wrong", "certificate", "limits-mixed"]
        assert {each.host for each in seen.values()} == {"n2"}


def test_old_failed_and_stale_backups_are_reported(tmp_path, monkeypatch):
    monkeypatch.setattr(files, "ROOT", tmp_path)

    def touch(name, day):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
        os.utime(tmp_path / name, (day * 86_400,) * 2)

    def codes(day):
        return [each.code for each in files.backups("n1", day * 86_400)]

    assert not files.has_backups("n1")
    touch("etc/systemd/system/timers.target.wants/raftd-backup@n1.timer", 10)
    assert (files.has_backups("n1"), codes(12), codes(13)) == (True, [], ["backup-old"])
    touch("var/backups/raftd/n1/1T1Z.db", 13)
    assert (codes(15), codes(16)) == ([], ["backup-old"])
    touch("etc/systemd/system/raftd-backup@.timer.d/weekly.conf", 10)
    touch("var/lib/systemd/timers/stamp-raftd-backup@n1.timer", 13)
    assert codes(19) == []
    touch("var/lib/systemd/timers/stamp-raftd-backup@n1.timer", 20)
    touch("var/backups/raftd/n1/.failed", 20)
    assert codes(21) == ["backup-failed", "backup-old"]
    touch("var/backups/raftd/n1/2T1Z.stale.db", 21)
    assert codes(21) == ["backup-failed", "backup-stale", "backup-old"]


def test_the_manual_has_each_code_with_its_severity_and_whether_it_blocks():
    page = (REPOSITORY / "docs/reference/findings.md").read_text()
    entry = r"^### ([a-z-]+)\n\nSeverity: (warning|critical)\.( Blocks a reboot\.)?$"
    rows = re.findall(entry, page, re.MULTILINE)
    assert {code: (severity, bool(blocks)) for code, severity, blocks in rows} == {
        code: (kind.severity, kind.blocks is not Blocks.NO_HOST)
        for code, kind in (CODES | STOPPED_NODE_CODES).items()
    }

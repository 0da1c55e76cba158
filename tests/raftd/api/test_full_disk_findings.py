"""The findings name what a disk lacks, and never blame the network for it."""

import errno
import os
from types import SimpleNamespace

import pytest
import trio

from raftd.node.diagnosis import host
from raftd.storage.disk import DiskFull
from tests.raftd.api.findings import found
from tests.raftd.node.cluster import running
from tests.raftd.node.faults import failing

GIB_IN_BLOCKS = 1 << 18


@pytest.mark.usefixtures("free_mib")
@pytest.mark.parametrize("is_leader", [False, pytest.param(True, marks=pytest.mark.long)])
async def test_a_disk_that_cannot_remember_a_restarted_member_is_no_partition(
    autojump_clock, tmp_path, is_leader
):
    """The log still has room in its preallocated segment."""
    async with running(tmp_path) as cluster:
        leader, (follower, restarted) = await cluster.leader(), await cluster.followers()
        full = leader if is_leader else follower
        mend = failing(full, DiskFull("write", full.directory, errno.ENOSPC), "remember_peer")
        await cluster.crash(restarted.name)
        await cluster.start(restarted.name)
        await leader.put("a", "1")
        await trio.sleep(5)
        await found(full)
        for name in cluster.names:
            findings = await found(cluster[name])
            assert ("disk-full", full.name) in findings
            assert {code for code, _ in findings} <= {"disk-full", "no-tolerance"}, name
        mend()
        await trio.sleep(15)
        assert await found(full) == {}


@pytest.mark.long
@pytest.mark.usefixtures("free_mib")
async def test_a_follower_that_cannot_remember_its_new_leader_is_no_partition(
    autojump_clock, tmp_path
):
    async with running(tmp_path) as cluster:
        leader, (full, restarted) = await cluster.leader(), await cluster.followers()
        failing(full, DiskFull("write", full.directory, errno.ENOSPC), "remember_peer")
        await cluster.crash(restarted.name)
        await cluster.start(restarted.name)
        await leader.node.transfer_leadership(restarted.name, timeout=10)
        await cluster[restarted.name].put("a", "1")
        await trio.sleep(20)
        for name in cluster.names:
            findings = await found(cluster[name])
            assert ("disk-full", full.name) in findings
            assert not {code for code, _ in findings} & {"link-down", "member-down"}, name


def fake_file_system(monkeypatch, free_blocks, inodes, free_inodes):
    disk = SimpleNamespace(f_frsize=4096, f_blocks=100 * GIB_IN_BLOCKS, f_bavail=free_blocks)
    disk.f_files, disk.f_favail = inodes, free_inodes
    monkeypatch.setattr(os, "statvfs", lambda _: disk)


@pytest.mark.parametrize(
    ("figures", "commands", "is_exhausted"),
    [
        pytest.param((50 * GIB_IN_BLOCKS, 10**6, 20_000), [], False, id="enough"),
        pytest.param((50 * GIB_IN_BLOCKS, 10**6, 9000), ["df -i"], False, id="few-inodes"),
        pytest.param((50 * GIB_IN_BLOCKS, 10**6, 0), ["df -i"], True, id="no-inodes"),
        pytest.param((1000, 10**6, 0), ["df -i", "df -h"], True, id="few-of-both"),
        pytest.param((50 * GIB_IN_BLOCKS, 0, 0), [], False, id="btrfs"),
        pytest.param((1, 72, 8), ["df -h"], False, id="full-xfs"),
    ],
)
def test_inodes_are_blamed_only_if_they_run_out_first(
    monkeypatch, tmp_path, figures, commands, is_exhausted
):
    fake_file_system(monkeypatch, *figures)
    facts = host.space(tmp_path, 0)
    assert [fact.command for fact in facts] == [f"{command} {tmp_path}" for command in commands]
    assert ("df -i" in str(DiskFull("write", tmp_path / "new", errno.ENOSPC))) == is_exhausted

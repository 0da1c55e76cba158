"""Writes wait for the baseline feature level, which a majority can reach."""

import pytest
import trio
from msgspec.structs import replace

from raftd.errors import NoQuorum
from raftd.node.admin.checks import Checks
from raftd.raft.log import EntryType
from raftd.state_machine import features
from tests.raftd.node.cluster import running, until

pytestmark = pytest.mark.usefixtures("autojump_clock")

TOO_LOW = r"writes require feature level 4, but n\d is still at level 0: .*; nothing was done"


async def start_at_level(cluster, name, level):
    """Start a node that supports at most `level`."""
    usual = cluster.settings
    cluster.settings = replace(usual, feature_level=level)
    await cluster.start(name)
    cluster.settings = usual


def levels(cluster):
    return {host.node.feature_level for host in cluster.hosts.values() if host.is_up}


def has_commands(host):
    return any(entry.type is EntryType.COMMAND for entry in host.node.core.state.log.slice(1, 1e9))


@pytest.mark.parametrize(("started", "limit_s"), [(("n1", "n2"), 0.3), ((), 0.05)])
async def test_a_new_cluster_writes_soon_after_its_first_election(tmp_path, started, limit_s):
    async with running(tmp_path, started=started) as cluster, trio.open_nursery() as nursery:
        nursery.start_soon(cluster["n1"].put, "a", "1")
        nursery.start_soon(cluster["n2"].put, "b", "2")
        while not cluster.leaders():  # noqa: ASYNC110
            await trio.sleep(0.01)
        await trio.sleep(limit_s)
        assert await cluster["n1"].get("b", stale=True) == "2"
        assert await cluster["n2"].get("a", stale=True) == "1"
        assert levels(cluster) == {features.BASELINE}


async def test_a_write_that_times_out_below_the_baseline_has_no_effect(tmp_path):
    async with running(tmp_path, started=("n1", "n2")) as cluster:
        await start_at_level(cluster, "n3", features.RELEASE_0_3)
        await cluster.leader()
        for name in ("n1", "n2"):
            with pytest.raises(NoQuorum, match=TOO_LOW):
                await cluster[name].put("a", "1")
        assert not any(has_commands(host) for host in cluster.hosts.values())

        await cluster.crash("n3")
        await cluster.start("n3")
        await cluster["n1"].put("b", "2", timeout=30)
        assert await cluster["n1"].get("a") is None


async def test_a_responding_member_without_the_baseline_keeps_the_level_low(tmp_path):
    async with running(tmp_path, started=("n1", "n2")) as cluster:
        await start_at_level(cluster, "n3", features.RELEASE_0_3)
        await trio.sleep(30)
        assert levels(cluster) == {0}

        await cluster.crash("n3")
        await cluster["n1"].put("a", "1", timeout=30)
        await until(lambda: levels(cluster) == {features.BASELINE})


async def test_the_status_reports_a_low_level_before_any_client_has_tried_to_write(tmp_path):
    async with running(tmp_path, started=("n1", "n2")) as cluster:
        await start_at_level(cluster, "n3", features.RELEASE_0_3)
        await trio.sleep(10)
        for name in ("n1", "n2"):
            status = await cluster[name].node.status(timeout=1)
            assert not status.writable
            assert "writes require feature level 4" in status.reason
            assert status.findings[0].code == "no-progress"

        await cluster.crash("n3")
        await until(lambda: levels(cluster) == {features.BASELINE})
        assert (await cluster["n1"].node.status(timeout=1)).writable


async def test_higher_levels_need_all_members(tmp_path, monkeypatch):
    newer = features.BASELINE + 1
    monkeypatch.setattr(features, "SUPPORTED", newer)
    async with running(tmp_path, started=("n1", "n2"), feature_level=newer) as cluster:
        await trio.sleep(30)
        assert levels(cluster) == {features.BASELINE}

        await cluster.start("n3")
        await until(lambda: levels(cluster) == {newer})


@pytest.mark.long
@pytest.mark.parametrize("remedy", ["the member returns", "an upgraded node leads"])
async def test_a_cluster_recovers_from_a_leader_that_waits_for_all_members(
    tmp_path, monkeypatch, remedy
):
    """A leader of 0.7.0 does not raise the level while a member is missing."""
    is_majority = Checks._is_majority
    leaders = []

    def is_enough(checks, reports):
        leaders.append(checks._state.name)
        if checks._state.name == leaders[0]:
            return len({checks._state.name, *reports}) == 3
        return is_majority(checks, reports)

    monkeypatch.setattr(Checks, "_is_majority", is_enough)
    async with running(tmp_path, started=("n1", "n2")) as cluster:
        leader = await cluster.leader()
        follower = cluster["n2" if leader.name == "n1" else "n1"]
        with pytest.raises(NoQuorum, match=TOO_LOW):
            await follower.put("a", "1")

        if remedy == "the member returns":
            await cluster.start("n3")
        else:
            await leader.node.transfer_leadership(follower.name, timeout=5)
        await follower.put("b", "2")
        assert await follower.get("a") is None

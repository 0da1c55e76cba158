"""A lagging voter is not a spare: for the status of any node, and for membership changes."""

from itertools import permutations
from random import Random

import pytest
import trio
from msgspec.structs import replace

from raftd.node.admin.spares import SpareVoters
from raftd.raft.changes import DemoteMember, RemoveMember, ReplaceMember, SetAddress
from tests.raftd.api.findings import later
from tests.raftd.node.cluster import Port, running
from tests.raftd.node.lagging import caught_up, grow, lose_entries, without_n3

pytestmark = [pytest.mark.long, pytest.mark.usefixtures("autojump_clock")]
BEHIND = "has not caught up with the log"


async def with_lagging(cluster, count=1):
    """Return all hosts. The leader comes first, and the last `count` hosts are 6 seconds behind."""
    hosts = [await cluster.leader(), *await cluster.followers()]
    await trio.sleep(1)
    for host in hosts[-count:]:
        lose_entries(host)
    await hosts[0].put("a", "1")
    await trio.sleep(6)
    return hosts


async def verdict(host):
    status = await host.node.status(timeout=1)
    assert status.writable
    return status.failures_tolerated, set(status.must_not_stop)


async def change(host, wanted, *, dry_run=True, force=False):
    return await host.node.change_members(wanted, dry_run=dry_run, force=force, timeout=5)


async def test_the_other_voters_must_not_stop_while_one_lags(tmp_path):
    async with running(tmp_path) as cluster:
        leader, other, slow = await with_lagging(cluster)
        later(cluster, -3600)
        for asked in (slow, other, leader):
            assert await verdict(asked) == (0, {leader.name, other.name})
            status = await asked.node.status(timeout=1)
            (finding,) = [finding for finding in status.findings if finding.code == "no-tolerance"]
            assert finding.cause.endswith(f"{slow.name} {BEHIND}")
            assert finding.blocks_reboot == (asked is not slow)
        await cluster.crash(slow.name)
        await cluster.start(slow.name)
        await caught_up(cluster, leader, slow.name)
        assert await verdict(other) == (1, set())


@pytest.mark.parametrize("restarts", [False, True])
async def test_a_new_leader_knows_the_lag_immediately(tmp_path, restarts):
    async with running(tmp_path) as cluster:
        leader, other, _ = await with_lagging(cluster)
        if restarts:
            await cluster.crash(leader.name)
            await cluster.crash(other.name)
            await cluster.start(leader.name, other.name)
        else:
            await other.node.transfer_leadership(other.name, timeout=5)
        assert await verdict(await cluster.leader()) == (0, {leader.name, other.name})


async def test_a_voter_that_needs_a_snapshot_is_no_spare_even_for_five_seconds(tmp_path):
    async with without_n3(tmp_path, snapshot_log_bytes=8192) as cluster:
        leader = await cluster.leader()
        await cluster.start("n3")
        await caught_up(cluster, leader, "n3")
        lose_entries(cluster["n3"])
        await grow(leader, 200)  # more than the leader keeps for a responsive follower
        assert leader.node.report().due_index <= cluster["n3"].node.report().last_index
        assert await verdict(leader) == (0, {"n1", "n2"})


@pytest.mark.parametrize(("lagging", "tolerated", "needed"), [(1, 1, 0), (2, 0, 3)])
async def test_each_lagging_voter_of_five_costs_one_failure(tmp_path, lagging, tolerated, needed):
    async with running(tmp_path, 5) as cluster:
        hosts = await with_lagging(cluster, lagging)
        assert await verdict(hosts[1]) == (tolerated, {host.name for host in hosts[:needed]})


async def test_a_lagging_voter_must_not_stop_if_the_quorum_depends_on_it(tmp_path):
    async with running(tmp_path) as cluster:
        leader, other, slow = await with_lagging(cluster)
        await cluster.crash(other.name)
        await trio.sleep(4)
        assert await verdict(leader) == (0, {leader.name, slow.name})


async def test_a_node_that_has_missed_a_demotion_uses_the_voters_of_the_leader(tmp_path):
    async with running(tmp_path, 5) as cluster:
        *needed, demoted, slow = await with_lagging(cluster)
        await change(needed[0], DemoteMember(demoted.name), dry_run=False)
        assert await verdict(slow) == (0, {host.name for host in needed})


async def test_a_joint_configuration_needs_a_spare_in_each_half(tmp_path):
    async with running(tmp_path, 5) as cluster:
        hosts = await with_lagging(cluster)
        names = tuple(host.name for host in hosts)
        reports = {host.name: host.node.report() for host in hosts}
        leader = replace(reports[names[0]], voters=names[:3], outgoing_voters=names[2:])
        state = hosts[0].node.core.state
        spares = SpareVoters(leader, reports, state.settings)
        assert (spares.failures_tolerated, spares.needed()) == (0, set(names[2:4]))


@pytest.mark.long
async def test_the_verdict_does_not_flap_under_load_and_leadership_transfers(tmp_path):
    async def write(host):
        while True:
            await host.put("a", "1")
            await trio.sleep(0.01)

    async with running(tmp_path) as cluster, trio.open_nursery() as nursery:
        leader, (other, asked) = await cluster.leader(), await cluster.followers()
        nursery.start_soon(write, leader)
        await trio.sleep(1)
        for successor in (other, leader) * 2:
            await successor.node.transfer_leadership(successor.name, timeout=5)
            for _ in range(10):
                assert await verdict(asked) == (1, set())
                await trio.sleep(0.2)
        nursery.cancel_scope.cancel()


async def test_only_the_lagging_voter_can_be_removed_without_force(tmp_path):
    async with running(tmp_path) as cluster:
        leader, other, slow = await with_lagging(cluster)
        moved = SetAddress(other.name, "tcp://x.test:1")
        for unsafe in (RemoveMember(other.name), DemoteMember(leader.name), moved):
            report = await change(other, unsafe, dry_run=False)
            assert report.refused.endswith(f"{slow.name} {BEHIND}")
            assert (report.forcible, report.before.may_fail, report.index) == (True, 0, None)
        assert not (await change(other, ReplaceMember(slow.name, "n9", "tcp://x.test:1"))).refused
        assert (await change(other, moved, dry_run=False, force=True)).index
        assert (await change(other, RemoveMember(slow.name), dry_run=False)).index


@pytest.fixture
def blocked_links_are_reported(monkeypatch):
    def trouble_with(port, name):
        return "connection timed out" if (port._name, name) in port._network.blocked else None

    monkeypatch.setattr(Port, "trouble_with", trouble_with)


@pytest.mark.usefixtures("blocked_links_are_reported")
@pytest.mark.parametrize("size", [3, 5])
async def test_a_follower_that_makes_no_calls_cannot_replace_the_leader(tmp_path, size):
    async with running(tmp_path, size) as cluster:
        leader = await cluster.leader()
        mute, *others = await cluster.followers()
        cluster.network.blocked |= {(mute.name, host.name) for host in (leader, *others)}
        await trio.sleep(6)
        assert await verdict(leader) == ((0, {leader.name}) if size == 3 else (1, set()))
        status = await leader.node.status(timeout=1)
        causes = [finding.cause for finding in status.findings if finding.code == "no-tolerance"]
        assert any(f"{mute.name} cannot reach" in cause for cause in causes) == (size == 3)
        cluster.network.blocked.clear()
        assert await verdict(leader) == (size // 2, set())


@pytest.mark.usefixtures("blocked_links_are_reported")
@pytest.mark.parametrize("seed", range(12))
async def test_a_leader_that_is_safe_to_stop_is_replaced_despite_broken_links(tmp_path, seed):
    """Links are repaired in random order until the status calls the leader safe to stop."""
    random = Random(seed)
    async with running(tmp_path, random.choice([3, 5])) as cluster:
        leader = await cluster.leader()
        names = [host.name for host in await cluster.followers()]
        links = list(permutations(names, 2))
        random.shuffle(links)
        cluster.network.blocked |= set(links)
        await trio.sleep(6)
        while leader.name in (await leader.node.status(timeout=1)).must_not_stop:
            cluster.network.blocked.remove(links.pop())
        cluster.network.blocked.add((leader.name, random.choice(names)))
        await leader.put("one follower", "lacks this")
        await cluster.crash(leader.name)
        with trio.fail_after(20):
            successor = await cluster.leader(among=names)
            await successor.put("a", "1")

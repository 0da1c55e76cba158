"""Faults that must not cause an election. Only virtual time can show that none happens, because a
stall of the machine causes one in real time. tests/system has the same faults with real nodes."""

import random

import pytest
import trio

from raftd.raft.changes import AddMember, RemoveMember
from raftd.raft.state import Role
from tests.raftd.node.cluster import running, until
from tests.raftd.node.undisturbed import TIMEOUTS_S, change


def leadership(*hosts):
    """Return whom these hosts follow, and in which terms."""
    return {(each.node.core.state.leader, each.node.core.state.current_term) for each in hosts}


@pytest.fixture
async def cluster(tmp_path):
    async with running(tmp_path) as cluster:
        await cluster.leader()
        yield cluster


async def test_an_isolated_follower_returns_to_the_same_term(autojump_clock, cluster):
    """pitfall 18: it has asked for pre-votes again and again, as one that was paused does."""
    leader, (away, other) = await cluster.leader(), await cluster.followers()
    before = leadership(leader)
    cluster.network.isolate(away.name, cluster.names)
    await trio.sleep(TIMEOUTS_S)
    assert away.role is Role.PRE_CANDIDATE
    await leader.put("a", "1")
    # Its requests arrive before it hears from the leader again.
    cluster.network.cut = {(leader.name, away.name)}
    await trio.sleep(TIMEOUTS_S / 2)
    cluster.network.heal()
    assert await away.get("a") == "1"
    assert leadership(leader, away, other) == before


@pytest.mark.long
async def test_a_partition_between_two_followers_causes_no_election(autojump_clock, cluster):
    """pitfall 23: both still hear the leader, so neither may start an election."""
    leader, (one, other) = await cluster.leader(), await cluster.followers()
    before = leadership(leader)
    cluster.network.isolate(one.name, [other.name])
    for number in range(TIMEOUTS_S):
        await leader.put("a", str(number))
        await one.put("b", str(number))
        await trio.sleep(1)
    assert leadership(leader, one, other) == before


@pytest.mark.long
async def test_a_follower_that_was_removed_while_the_cluster_grew_causes_no_election(
    autojump_clock, cluster
):
    """pitfalls 18, 44 and 49"""
    leader, (away, other) = await cluster.leader(), await cluster.followers()
    before = leadership(leader)
    cluster.network.isolate(away.name, [*cluster.names, "n4", "n5"])
    for name in ("n4", "n5"):
        await cluster.join(name, await change(leader, AddMember(name, f"tcp://{name}.test:1")))
        await until(lambda name=name: name in leader.node.core.state.configuration.voters)
    await change(leader, RemoveMember(away.name))
    cluster.network.heal()
    await until(lambda: away.node.core.state.is_removed)
    await trio.sleep(TIMEOUTS_S / 2)
    assert leadership(leader, other, cluster["n4"], cluster["n5"]) == before


async def test_a_leader_that_was_removed_while_it_was_isolated_causes_no_election(
    autojump_clock, cluster
):
    """pitfalls 18, 47 and 48"""
    old, rest = await cluster.leader(), await cluster.followers()
    cluster.network.isolate(old.name, cluster.names)
    leader = await cluster.leader(among=[each.name for each in rest])
    await change(leader, RemoveMember(old.name))
    before = leadership(leader)
    cluster.network.heal()
    await until(lambda: old.node.core.state.is_removed)
    await trio.sleep(TIMEOUTS_S)
    assert leadership(*rest) == before


@pytest.mark.long
async def test_the_removal_of_the_leader_costs_one_term(autojump_clock, tmp_path):
    """pitfall 47"""
    async with running(tmp_path, 5) as cluster:
        rest = [*cluster.hosts.values()]
        for _ in range(3):
            leader = await cluster.leader(among=[each.name for each in rest])
            term = leader.node.core.state.current_term
            await change(leader, RemoveMember(leader.name))
            rest.remove(leader)
            await until(lambda leader=leader: leader.node.core.state.is_removed)
            await rest[0].put("a", "1")
            await trio.sleep(TIMEOUTS_S / 4)
            assert {each for _, each in leadership(*rest)} == {term + 1}


async def test_a_node_of_another_cluster_at_a_members_address_causes_no_election(
    autojump_clock, cluster
):
    """pitfalls 10 and 11"""
    leader, (replaced, other) = await cluster.leader(), await cluster.followers()
    before = leadership(leader)
    await cluster.crash(replaced.name)
    cluster.cluster_id = b"another  cluster"
    replaced.directory = replaced.directory.with_name("of another cluster")
    await cluster.start(replaced.name)
    await trio.sleep(TIMEOUTS_S)
    assert leader.node.peers.rejections > 0
    assert leadership(replaced) == {(None, 0)}
    assert leadership(leader, other) == before


async def test_jumps_of_the_wall_clocks_cause_no_election(autojump_clock, cluster):
    """pitfall 83"""
    leader, followers = await cluster.leader(), await cluster.followers()
    before = leadership(leader)
    for days in (1, -1, 400, 0):
        for host in cluster.hosts.values():
            host.clock_error = days * 86_400 * (1 if host is leader else -1)
        await trio.sleep(TIMEOUTS_S / 4)
        await followers[0].put("a", str(days))
    assert leadership(leader, *followers) == before


async def test_random_bytes_from_the_network_cause_no_election(autojump_clock, cluster):
    """pitfall 77"""
    leader = await cluster.leader()
    before, dice = leadership(leader), random.Random(11)
    for handler in [*cluster.network.handlers.values()] * 30:
        assert await handler(dice.randbytes(dice.randrange(300)), None) is None
    await trio.sleep(TIMEOUTS_S / 4)
    assert leadership(*cluster.hosts.values()) == before

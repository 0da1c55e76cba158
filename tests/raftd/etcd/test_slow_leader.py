"""Leases stay usable through a slow leader, and no client is promised more time than it has."""

from random import Random

import pytest
import trio

from raftd.raft.state import Settings
from raftd.scheduler.future import Future
from tests.raftd.etcd.virtual import served

SHORT_TIMEOUTS = Settings(election_timeout=(0.14, 0.28), heartbeat_interval=0.03)


def delay(port, leader, *, responses=0.0, disk=0.0):
    """Delay the messages from the leader to the port's node, and the leader's saves."""

    async def hop(source, target):
        is_slow = (source, target) == (leader.name, port.host.name)
        await trio.sleep(0.001 + responses * is_slow)

    async def offload(function, *arguments):
        await trio.sleep(disk * (getattr(function, "__name__", "") == "save"))
        return function(*arguments)

    port.cluster.network.weather.hop, leader.offload = hop, offload


async def checked_ttl(port, leader, method, **request):
    """Return the TTL of the response, after checking that the leader waits at least that long."""
    rpc = await port.begin(method, request)
    while not (rpc.responses or rpc.status):
        await port.wait(0.02)
    assert rpc.responses, rpc.status
    ttl, promised_at = rpc.responses[0].TTL, trio.current_time()
    times = leader.node.leases._times
    while request["ID"] not in times._leases:
        await port.wait()
    assert promised_at + ttl <= times._end(times._leases[request["ID"]])
    return ttl


@pytest.mark.long
@pytest.mark.parametrize("ttl", [7, 30, 300])
async def test_a_slow_response_has_the_time_that_is_left(autojump_clock, port, ttl):
    dice, leader = Random(ttl), await port.cluster.leader()
    for lease, slow in enumerate([0.0, 0.7, dice.uniform(0.55, 0.9), dice.uniform(0.55, 0.9)], 1):
        delay(port, leader, responses=slow, disk=dice.uniform(0, 0.2) if slow else 0)
        await port.wait(1)
        granted = await checked_ttl(port, leader, "LeaseGrant", ID=lease, TTL=ttl)
        await port.wait(0.5)
        renewed = await checked_ttl(port, leader, "LeaseKeepAlive", ID=lease)
        assert granted == renewed
        assert renewed == (ttl - 1 if slow else ttl)


@pytest.mark.long
async def test_a_renewal_may_take_longer_than_a_third_of_the_ttl(autojump_clock, port):
    leader = await port.cluster.leader()
    await port.call("LeaseGrant", ID=7, TTL=7)
    handle = leader.node.leases._keep_alive

    async def slowly(request, sender):
        response = await handle(request, sender)
        await trio.sleep(slow)
        return response

    leader.node.leases._keep_alive, slow = slowly, 5.0
    assert await checked_ttl(port, leader, "LeaseKeepAlive", ID=7) == 2
    slow = 6.7
    alive = await port.begin("LeaseKeepAlive", {"ID": 7})
    await port.wait(8)
    assert (alive.responses, alive.status) == ([], (14, "etcdserver: request timed out"))


async def test_a_grant_succeeds_although_its_renewal_fails(autojump_clock, port):
    leader = await port.cluster.leader()
    leader.node.leases.handle_keep_alive = lambda *_: Future()
    delay(port, leader, responses=0.7)
    assert 24 <= await checked_ttl(port, leader, "LeaseGrant", ID=7, TTL=30) < 30


async def test_a_long_lease_does_not_wait_for_the_leaders_disk(autojump_clock, port):
    leader = await port.cluster.leader()
    await port.call("LeaseGrant", ID=7, TTL=300)
    await port.wait(1)
    delay(port, leader, disk=1.5)
    assert await checked_ttl(port, leader, "LeaseKeepAlive", ID=7) == 300


async def test_the_shortest_ttl_leaves_a_whole_second(autojump_clock, tmp_path):
    async with served(tmp_path, SHORT_TIMEOUTS) as port:
        leader = await port.cluster.leader()
        assert (await port.call("LeaseGrant", ID=7, TTL=1)).TTL == 2
        handle = leader.node.leases._keep_alive

        async def slowly(request, sender):
            await trio.sleep(0.7)
            return await handle(request, sender)

        leader.node.leases._keep_alive = slowly
        assert await checked_ttl(port, leader, "LeaseKeepAlive", ID=7) == 1

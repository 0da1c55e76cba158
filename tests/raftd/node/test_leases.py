"""No lease expires before the time that its holder was told, whatever happens to the leader."""

from __future__ import annotations

from pathlib import Path

import pytest
import trio
from trio.testing import MockClock

from raftd import errors
from raftd.node.peers.peers import AnyMessage
from raftd.node.requests import lease_times
from raftd.node.requests import leases as requests
from raftd.raft.messages import AppendEntriesRequest
from raftd.raft.state import Settings
from raftd.state_machine.kv import commands, queries
from raftd.state_machine.kv.commands import Changed, LeaseClose, LeaseGrant
from raftd.state_machine.kv.queries import Lease
from raftd.wire.client_messages import KeepAliveResponse
from tests.raftd.node.cluster import Cluster, Host, running, until
from tests.raftd.node.faults import hold

TTL = 10.0
MOST = TTL * 1.01 + 4.0
"""Seconds after which a lease that nobody keeps alive has ended in a healthy cluster."""
CALM = Settings(heartbeat_interval=0.4)
ALIVE = KeepAliveResponse((), ())


async def grant(host: Host, ttl: float = TTL) -> int:
    body = commands.encode(LeaseGrant(int(ttl * 1000)))
    applied = await host.node.propose(body, uid=0, timeout=5)
    granted = commands.decode_result(applied)
    assert isinstance(granted, Changed)
    return granted.revision


async def leases(host: Host) -> dict[int, Lease]:
    """As the node has them."""
    query = queries.encode(queries.Leases())
    found = queries.decode_answer(await host.node.read(query, stale=True, timeout=5))
    return {lease.id: lease for lease in found.leases}


async def keep_alive(host: Host, lease: int, timeout: float = 1.0) -> KeepAliveResponse:
    return await host.node.leases.keep_alive([lease], timeout)


def has_entries(message: AnyMessage) -> bool:
    return isinstance(message, AppendEntriesRequest) and bool(message.entries)


async def change_leader(cluster: Cluster) -> Host:
    leader = await cluster.leader()
    name = await leader.node.transfer_leadership(None, timeout=5)
    await until(lambda: cluster[name] in cluster.leaders())
    return await cluster.leader()


async def test_a_lease_expires_in_time_if_nobody_keeps_it_alive(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path, raft=CALM) as cluster:
        leader = await cluster.leader()
        follower, _ = await cluster.followers()
        dead, held = await grant(follower), await grant(follower)
        for _ in range(int(TTL)):
            await trio.sleep(1)
            assert await keep_alive(follower, held) == ALIVE
        assert {*await leases(leader)} == {dead, held}
        for _ in range(int(MOST - TTL)):
            await trio.sleep(1)
            assert await keep_alive(follower, held) == ALIVE
        assert {*await leases(leader)} == {held}
        assert await keep_alive(follower, dead) == KeepAliveResponse((dead,), ())


@pytest.mark.long
async def test_many_leases_expire_in_batches(
    autojump_clock: MockClock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise no node could do anything else until all of them are deleted."""
    monkeypatch.setattr(requests, "MAX_ENDED", 2)
    async with running(tmp_path, 1) as cluster:
        host = await cluster.leader()
        for _ in range(6):
            await grant(host)
        left = [6]
        while left[-1]:
            await trio.sleep(requests.POLL_INTERVAL / 10)
            count = len(await leases(host))
            if count != left[-1]:
                left.append(count)
        assert left == [6, 4, 2, 0]


async def test_a_closed_lease_expires_despite_keep_alives(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path, raft=CALM) as cluster:
        leader = await cluster.leader()
        lease = await grant(leader)
        body = commands.encode(LeaseClose(lease, "maintenance"))
        await leader.node.propose(body, uid=0, timeout=5)
        await trio.sleep(1.5)
        for _ in range(int(MOST)):
            assert await keep_alive(leader, lease) == KeepAliveResponse(
                (), ((lease, "maintenance"),)
            )
            await trio.sleep(1)
            if not await leases(leader):
                break
        assert await keep_alive(leader, lease) == KeepAliveResponse((lease,), ())


async def test_a_partitioned_leader_confirms_no_keep_alive(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """Others may have elected a new one. That everybody answered a moment ago proves nothing."""
    async with running(tmp_path, raft=CALM) as cluster:
        old = await cluster.leader()
        lease = await grant(old)
        await trio.sleep(1.5)
        assert await keep_alive(old, lease) == ALIVE
        cluster.network.isolate(old.name, cluster.names)
        assert old.node.core.raft.has_quorum()
        with pytest.raises(errors.NoQuorum):
            await keep_alive(old, lease, 0.5)
        new = await cluster.leader(among=[name for name in cluster.names if name != old.name])
        later = await grant(new)
        with pytest.raises(errors.NoQuorum):
            await keep_alive(old, later, 0.5)


async def test_a_leader_that_has_not_applied_the_grant_does_not_report_the_lease_as_gone(
    autojump_clock: MockClock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The holder's node may be faster."""
    answers = []

    async def keep(host: Host, lease: int) -> None:
        answers.append(await keep_alive(host, lease, 5))

    async with running(tmp_path, raft=CALM) as cluster, trio.open_nursery() as nursery:
        leader = await cluster.leader()
        follower, _ = await cluster.followers()
        with monkeypatch.context() as late:
            late.setattr(leader.node.applier, "advance", lambda _: None)
            nursery.start_soon(keep, follower, await grant(follower))
            await trio.sleep(1)
        await trio.sleep(1)
        assert answers == [ALIVE]


async def test_a_new_leader_confirms_no_keep_alive_before_its_first_entry_is_committed(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    """The end of the lease may be in the log of another one, which wins the next election."""
    async with running(tmp_path, raft=CALM) as cluster:
        old = await cluster.leader()
        lease = await grant(old)
        await trio.sleep(1)  # all know it
        healed = [hold(cluster, host, has_entries) for host in cluster.hosts.values()]
        name = await old.node.transfer_leadership(None, timeout=5)
        new = cluster[name]
        with pytest.raises(errors.NoQuorum):
            await keep_alive(new, lease, 0.9)
        assert new in cluster.leaders()
        for each in healed:
            each.set()
        assert await keep_alive(await cluster.leader(), lease, 5) == ALIVE


async def test_a_reelected_leader_grants_the_full_ttl_again(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path, raft=CALM) as cluster:
        first = await cluster.leader()
        lease = await grant(first)
        await trio.sleep(TTL - 1)
        second = await change_leader(cluster)
        assert await keep_alive(second, lease) == ALIVE
        kept_alive = trio.current_time()
        await second.node.transfer_leadership(first.name, timeout=5)
        assert trio.current_time() < kept_alive + 0.5
        await trio.sleep(TTL - 0.5)
        assert lease in await leases(first)
        await trio.sleep(MOST - TTL + 0.5)
        assert lease not in await leases(first)


async def test_a_keep_alive_after_the_expiry_was_proposed_is_too_late(
    autojump_clock: MockClock, tmp_path: Path
) -> None:
    async with running(tmp_path, raft=CALM) as cluster:
        leader = await cluster.leader()
        lease = await grant(leader)
        healed = [hold(cluster, host, has_entries) for host in cluster.hosts.values()]
        while "end lease" not in (await leader.node.log_entries(None, 1))[0].what:  # noqa: ASYNC110
            await trio.sleep(0.1)
        with pytest.raises(errors.NoQuorum):
            await keep_alive(leader, lease, 0.5)
        assert lease in await leases(leader)
        for each in healed:
            each.set()
        assert await keep_alive(leader, lease, 5) == KeepAliveResponse((lease,), ())


async def test_the_next_leader_knows_that_a_long_lease_was_kept_alive(
    autojump_clock: MockClock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(lease_times, "LONG_TTL_MS", 5_000)
    monkeypatch.setattr(lease_times, "AGE_INTERVAL", 2.0)
    async with running(tmp_path, raft=CALM) as cluster:
        leader = await cluster.leader()
        kept, dead = await grant(leader), await grant(leader)
        await trio.sleep(TTL - 2)
        assert await keep_alive(leader, kept) == ALIVE
        leader = await change_leader(cluster)
        await trio.sleep(TTL - 1)
        assert {*await leases(leader)} == {kept}, "the time of the other one has not begun again"
        assert await keep_alive(leader, dead) == KeepAliveResponse((dead,), ())
        await trio.sleep(TTL)
        assert not await leases(leader)


async def test_without_leases_the_periodic_check_reads_nothing(
    autojump_clock: MockClock, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with running(tmp_path, 1) as cluster:
        leader = await cluster.leader()
        await trio.sleep(3)
        monkeypatch.setattr(leader.node.reads, "read", None)
        await trio.sleep(3)

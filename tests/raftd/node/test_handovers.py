"""A member that releases a lock for an isolated holder changes only what that holder still owns."""

from __future__ import annotations

import json

import pytest
import trio

from raftd.errors import NoQuorum
from raftd.raft.messages import AppendEntriesRequest
from raftd.state_machine.kv import commands
from raftd.state_machine.kv.commands import LeaseClose, LeaseGrant, LeaseRevoke, Put
from raftd.wire.client_messages import Handover
from raftd.workloads import services
from raftd.workloads.keys import DRAINED, HOLDERS, HOLDS, SERVICES, claim_of, place_of
from raftd.workloads.set_records import DataClaim
from raftd.workloads.status import QueueStatus
from tests.raftd.node.cluster import running
from tests.raftd.node.faults import hold

UNIT = "app.service"
MOVE_KEY = f"{SERVICES}{UNIT}"
CLAIM_KEY = claim_of(UNIT)
HOLD = Put(f"{HOLDS}{UNIT}".encode(), b"{}")


@pytest.fixture
async def host(tmp_path):
    """The only node of a cluster. It plays both the holder's node and the member that is asked."""
    async with running(tmp_path, 1) as cluster:
        yield await cluster.leader()


async def write(host, command):
    result = await host.node.propose(commands.encode(command), uid=0, timeout=5)
    return commands.decode_result(result)


async def join_queue(host, status):
    """Queue for the unit's lock, and return the new lease."""
    granted = await write(host, LeaseGrant(60_000))
    lease = granted.revision
    await write(host, Put(place_of(UNIT, lease).encode(), status.encode(), lease))
    return lease


async def is_in_queue(host, lease):
    return await host.get(place_of(UNIT, lease)) is not None


async def request(host, action, lease):
    response = await host.node.handovers.handle(host.name, Handover(action, UNIT, lease, "failed"))
    return response.handover


def before_next_write(host, monkeypatch, *rival_commands):
    """Commit these commands after the member has read the state, and before it writes."""
    propose = host.node.writes.propose

    async def propose_after_rival(body, **options):
        monkeypatch.setattr(host.node.writes, "propose", propose)
        for command in rival_commands:
            await write(host, command)
        return await propose(body, **options)

    monkeypatch.setattr(host.node.writes, "propose", propose_after_rival)


async def test_a_release_records_its_reason_and_revokes_only_the_holders_lease(host):
    holder = await join_queue(host, QueueStatus.RUNS)
    standby = await join_queue(host, QueueStatus.WAITS)
    assert await request(host, "release", holder) == "yes"
    move = services.decode(services.Move(), await host.get(MOVE_KEY))
    assert (move.before, move.reason) == (host.name, "failed")
    assert not await is_in_queue(host, holder)
    assert await is_in_queue(host, standby)


async def test_a_late_release_does_not_revoke_a_newer_lease_of_the_same_host(host):
    earlier = await join_queue(host, QueueStatus.RUNS)
    await write(host, LeaseRevoke((earlier,)))
    newer = await join_queue(host, QueueStatus.RUNS)
    result = await request(host, "release", earlier)
    assert await is_in_queue(host, newer)
    assert result == "no"


async def test_a_release_keeps_the_record_of_a_host_that_has_just_taken_over(host, monkeypatch):
    holder = await join_queue(host, QueueStatus.RUNS)
    successors_record = Put(MOVE_KEY.encode(), b"written by the successor")
    before_next_write(host, monkeypatch, LeaseRevoke((holder,)), successors_record)
    assert await request(host, "release", holder) == "yes"
    assert await host.get(MOVE_KEY) == "written by the successor"


async def test_a_release_keeps_the_record_of_the_move_that_closed_the_lease(host):
    holder = await join_queue(host, QueueStatus.RUNS)
    await host.put(MOVE_KEY, "written by the move")
    await write(host, LeaseClose(holder, services.WAS_MOVED))
    assert await request(host, "release", holder) == "yes"
    assert await host.get(MOVE_KEY) == "written by the move"
    assert not await is_in_queue(host, holder)


async def test_a_lock_is_not_released_in_maintenance_mode(host):
    holder = await join_queue(host, QueueStatus.RUNS)
    await write(host, HOLD)
    result = await request(host, "release", holder)
    assert await is_in_queue(host, holder)
    assert result == "held"


async def test_a_standby_notices_a_hold_that_begins_during_its_test_write(host, monkeypatch):
    holder = await join_queue(host, QueueStatus.RUNS)
    await join_queue(host, QueueStatus.WAITS)
    assert await request(host, "ask", holder) == "yes"
    before_next_write(host, monkeypatch, HOLD)
    assert await request(host, "ask", holder) == "held"


async def test_a_member_offers_only_an_eligible_standby(host):
    holder = await join_queue(host, QueueStatus.WAITS)
    assert await request(host, "ask", holder) == "no"
    await join_queue(host, QueueStatus.UNFIT)
    closed = await join_queue(host, QueueStatus.WAITS)
    await write(host, LeaseClose(closed, "maintenance"))
    assert await request(host, "ask", holder) == "no"
    await join_queue(host, QueueStatus.WAITS)
    assert await request(host, "ask", holder) == "yes"
    await host.put(f"{DRAINED}{host.name}", "")
    assert await request(host, "ask", holder) == "no"
    question = Handover("ask", UNIT, holder, allow_drained=True)
    response = await host.node.handovers.handle(host.name, question)
    assert response.handover == "yes"


async def test_a_release_without_a_reason_records_none(host):
    holder = await join_queue(host, QueueStatus.RUNS)
    await host.node.handovers.handle(host.name, Handover("release", UNIT, holder))
    assert not await is_in_queue(host, holder)
    assert await host.get(MOVE_KEY) is None


# ---- between nodes


async def test_a_lagging_member_does_not_decide_from_its_own_state(tmp_path):
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        member, _ = await cluster.followers()
        holder = await join_queue(leader, QueueStatus.RUNS)
        assert await is_in_queue(member, holder)
        healed = hold(cluster, member, lambda message: isinstance(message, AppendEntriesRequest))
        await write(leader, HOLD)
        response = member.node.handovers.handle(leader.name, Handover("release", UNIT, holder))
        await trio.sleep(0.1)
        healed.set()
        assert (await response).handover == "held"
        assert await is_in_queue(leader, holder)


async def test_a_holder_finds_the_standby_and_releases_through_a_healthy_member(tmp_path):
    async with running(tmp_path) as cluster:
        leader = await cluster.leader()
        host, other = await cluster.followers()
        handovers = host.node.handovers
        holder = await join_queue(host, QueueStatus.RUNS)
        assert await handovers.find_standby(UNIT, holder, allow_drained=False, timeout=5) is None
        await join_queue(leader, QueueStatus.WAITS)

        cluster.network.blocked = {(host.name, other.name)}
        with trio.fail_after(1):  # the silent member delays nothing
            standby = await handovers.find_standby(UNIT, holder, allow_drained=False, timeout=5)
        assert standby == leader.name

        cluster.network.blocked.add((host.name, leader.name))
        with pytest.raises(NoQuorum, match="no other member"):
            await handovers.release(UNIT, holder, "failed", 0.2)
        cluster.network.blocked.remove((host.name, leader.name))
        with trio.fail_after(1):
            assert await handovers.release(UNIT, holder, "failed", 5) == "yes"
        assert not await is_in_queue(leader, holder)


# ---- the claim of a set's disks


async def claim_disk(host, lease, node=None):
    cluster = host.node.core.disk.identity.cluster_id.hex()
    claim = DataClaim(node or host.name, "machine", cluster, lease, ("srv.mount",))
    await write(host, Put(CLAIM_KEY.encode(), json.dumps(claim._asdict()).encode()))


async def is_disk_claimed(host):
    return bool(json.loads(await host.get(CLAIM_KEY))["in_use"])


@pytest.mark.parametrize("has_expired", [False, True])
async def test_a_release_clears_the_claim_of_its_lease(host, has_expired):
    holder = await join_queue(host, QueueStatus.RUNS)
    await claim_disk(host, holder)
    await request(host, "ask", holder)
    assert await is_disk_claimed(host)
    if has_expired:
        await write(host, LeaseRevoke((holder,)))
    await request(host, "release", holder)
    assert not await is_disk_claimed(host)


@pytest.mark.parametrize("reason", ["lease", "node", "unknown", "held"])
async def test_a_release_keeps_any_other_claim(host, reason):
    holder = await join_queue(host, QueueStatus.RUNS)
    await claim_disk(host, holder + (reason == "lease"), "other" if reason == "node" else None)
    if reason == "unknown":
        await write(host, Put(f"{HOLDERS}{UNIT}".encode(), b"other"))
    if reason == "held":
        await write(host, HOLD)
    await request(host, "release", holder)
    assert await is_disk_claimed(host)


async def test_a_release_keeps_a_claim_that_has_just_been_written(host, monkeypatch):
    holder = await join_queue(host, QueueStatus.RUNS)
    await claim_disk(host, holder)
    before_next_write(host, monkeypatch, Put(CLAIM_KEY.encode(), b"written by the successor"))
    await request(host, "release", holder)
    assert await host.get(CLAIM_KEY) == "written by the successor"


async def test_the_claim_is_released_before_the_next_host_gets_the_lock(host):
    holder = await join_queue(host, QueueStatus.RUNS)
    await claim_disk(host, holder)
    propose = host.node.writes.propose

    async def check_and_propose(body, **options):
        assert await is_in_queue(host, holder), "the revocation must be the last write"
        return await propose(body, **options)

    host.node.writes.propose = check_and_propose
    assert await request(host, "release", holder) == "yes"
    assert not await is_disk_claimed(host)


async def test_a_member_whose_state_has_diverged_releases_nothing(host, monkeypatch):
    holder = await join_queue(host, QueueStatus.RUNS)
    await claim_disk(host, holder)
    with monkeypatch.context() as patch:
        patch.setattr(host.node.core.health, "wrong_state", "its state has diverged")
        assert await request(host, "release", holder) == "no"
    assert await is_in_queue(host, holder)
    assert await is_disk_claimed(host)

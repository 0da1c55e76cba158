"""A member that releases a lock for an isolated holder changes only what that holder still owns."""

from __future__ import annotations

import pytest

from raftd.state_machine.kv import commands
from raftd.state_machine.kv.commands import LeaseClose, LeaseGrant, LeaseRevoke, Put
from raftd.wire.client_messages import Handover
from raftd.workloads import services
from raftd.workloads.keys import HOLDS, SERVICES, place_of
from raftd.workloads.status import Status
from tests.raftd.node.cluster import running

UNIT = "app.service"
MOVE_KEY = f"{SERVICES}{UNIT}"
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
    holder = await join_queue(host, Status.RUNS)
    standby = await join_queue(host, Status.WAITS)
    assert await request(host, "release", holder) == "yes"
    move = services.decode(services.Move(), await host.get(MOVE_KEY))
    assert (move.before, move.reason) == (host.name, "failed")
    assert not await is_in_queue(host, holder)
    assert await is_in_queue(host, standby)


async def test_a_late_release_does_not_revoke_a_newer_lease_of_the_same_host(host):
    earlier = await join_queue(host, Status.RUNS)
    await write(host, LeaseRevoke((earlier,)))
    newer = await join_queue(host, Status.RUNS)
    result = await request(host, "release", earlier)
    assert await is_in_queue(host, newer)
    assert result == "no"


async def test_a_release_keeps_the_record_of_a_host_that_has_just_taken_over(host, monkeypatch):
    holder = await join_queue(host, Status.RUNS)
    successors_record = Put(MOVE_KEY.encode(), b"written by the successor")
    before_next_write(host, monkeypatch, LeaseRevoke((holder,)), successors_record)
    assert await request(host, "release", holder) == "yes"
    assert await host.get(MOVE_KEY) == "written by the successor"


async def test_a_release_keeps_the_record_of_the_move_that_closed_the_lease(host):
    holder = await join_queue(host, Status.RUNS)
    await host.put(MOVE_KEY, "written by the move")
    await write(host, LeaseClose(holder, services.WAS_MOVED))
    assert await request(host, "release", holder) == "yes"
    assert await host.get(MOVE_KEY) == "written by the move"
    assert not await is_in_queue(host, holder)


async def test_a_lock_is_not_released_in_maintenance_mode(host):
    holder = await join_queue(host, Status.RUNS)
    await write(host, HOLD)
    result = await request(host, "release", holder)
    assert await is_in_queue(host, holder)
    assert result == "held"


async def test_a_standby_notices_a_hold_that_begins_during_its_test_write(host, monkeypatch):
    holder = await join_queue(host, Status.RUNS)
    await join_queue(host, Status.WAITS)
    assert await request(host, "ask", holder) == "yes"
    before_next_write(host, monkeypatch, HOLD)
    assert await request(host, "ask", holder) == "held"

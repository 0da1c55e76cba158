"""When a failing health check moves a set, and when the grace period applies, in virtual time."""

from __future__ import annotations

import pytest

from raftd.workloads.status import QueueStatus
from tests.raftd.ha.agent.elections import make_world
from tests.raftd.ha.agent.elections_nodes import NODES
from tests.raftd.ha.agent.steps import (
    CHECK,
    last_move,
    move_request,
    three,
)

pytestmark = pytest.mark.long

__all__ = ["make_world", "three"]


@pytest.mark.parametrize("status, why", [(1, "status 1"), (None, "no answer in 2 s")])
def test_a_frozen_service_is_killed_and_moves(three, status, why):
    world = three(check=CHECK)
    holder = world["node1"]
    holder.stop_s = 1000
    for _ in range(3):  # too few failures in a row
        holder.check_status = status
        world.run(3)
        holder.check_status = 0
        world.run(5)
    assert holder.state == "active"
    holder.check_status = status
    world.run(17)
    assert last_move(world) == ("node2", "node1", f"has failed (check: {why})")


def test_failed_checks_do_not_count_during_the_grace_period(three):
    world = three(check=CHECK)
    world["node2"].check_status = 1
    move_request(world, "node2")
    world.run(30)
    assert (world.running(), world.states()["node2"]) == (["node2"], QueueStatus.WAITS)
    world.run(12)
    assert world.states()["node2"].startswith(QueueStatus.BROKEN)


def test_a_slow_manual_restart_has_the_grace_period_too(three):
    world = three(check=CHECK)
    holder = world["node1"]
    holder.state, holder.check_status = "deactivating", 1
    world.run(20)
    holder.state, holder.check_status, holder.starts = "active", 0, 2
    world.run(40)
    assert world.running() == ["node1"]


def test_an_address_moves_only_to_a_host_whose_check_passes(three):
    world = three(check=CHECK._replace(standby=True))
    for node in reversed(NODES):
        world[node].check_status = 1
        world.run(10)
    assert world.states() == {
        "node1": QueueStatus.AILING,
        "node2": QueueStatus.UNFIT,
        "node3": QueueStatus.UNFIT,
    }
    world["node3"].check_status = 0
    world.run(6)
    assert (world.running(), world["node2"].starts) == (["node3"], 0)

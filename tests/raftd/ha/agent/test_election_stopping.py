"""When the holder stops its set, and when it may release the lock, in virtual time."""

from __future__ import annotations

import pytest

from raftd.errors import EXPIRED
from raftd.ha.base.failure import Failure
from raftd.workloads.keys import SERVICES
from tests.raftd.ha.agent.elections import make_world
from tests.raftd.ha.agent.elections_nodes import NODES
from tests.raftd.ha.agent.steps import (
    CHECK,
    FAST,
    SLOW,
    USUAL,
    gap,
    last_move,
    move_request,
    three,
)

pytestmark = pytest.mark.long

__all__ = ["make_world", "three"]


@pytest.mark.parametrize(("reason", "is_broken"), [("it hangs", True), (EXPIRED, False)])
def test_an_expired_lease_is_not_recorded_as_a_broken_lock(three, reason, is_broken):
    world = three()
    world.lease("close", world.queue()[0].lease, reason)
    world.run(3)
    assert (last_move(world)[2] == "its lock was broken") == is_broken
    assert world.running() == ["node2" if is_broken else "node1"]  # the last holder comes first


def test_leftover_processes_are_killed_before_the_lock_is_released(three):
    world = three()
    world["node1"].has_leftovers = world["node1"].disk_hangs = True
    move_request(world, "node3")
    world.run(30)
    assert world.states()["node1"] == "cannot stop app.service"
    world["node1"].disk_hangs = False
    world.run(9)
    assert world.running() == ["node3"]
    assert last_move(world) == ("node3", "node1", "an administrator has moved it")


def test_hosts_that_elect_different_units_with_one_address_exclude_each_other(make_world):
    world = make_world("node1", "node2")
    world["node2"].elected = "other.service"
    for machine in world.machines.values():
        machine.needs_address = True
        machine.elect()
        world.run(5)
    assert world["node2"].said[-1].endswith("192.0.2.10-24.service, which node1 has")
    world["node1"].stop_elect()
    world.run(2)
    assert world.running() == ["node2"]


def test_the_start_guard_is_open_only_on_the_holder_and_closes_before_the_stop(three):
    world = three()
    assert [world[node].files.permits() for node in NODES] == [True, False, False]
    world["node1"].stop_s = 10
    world["node1"].stop_elect()
    world.run(1)
    assert not any(world[node].files.permits() for node in NODES)


@pytest.mark.parametrize("margins", [USUAL, FAST, SLOW])
def test_a_set_gets_its_stop_time_and_is_killed_in_time_even_if_its_check_hangs(three, margins):
    world = three(margins, CHECK._replace(timeout_s=1000))
    holder = world["node1"]
    holder.stop_s, holder.check_status = 1000, None
    world.run(3)
    holder.cut()
    world.run(margins.tick_s / 2)
    world.run(holder.until - margins.term_s - world.now + 0.01)
    assert holder.state == "deactivating"
    world.run(margins.term_s - margins.kill_s - 0.02)
    assert world.running() == ["node1"]
    world.run(0.02)
    assert world.running() == []


def test_a_planned_stop_may_take_longer_than_the_ttl(three):
    world = three(FAST)
    world["node1"].stop_s = 20
    move_request(world, "node2")
    world.run(23)
    assert (world.running(), world["node1"].result) == (["node2"], "success")


def test_after_a_total_network_outage_the_set_does_not_wait_for_old_leases(three):
    world = three()
    for node in NODES:
        world[node].cut()
    world.run(12)
    assert world.running() == []
    for node in NODES:
        world[node].heal()
    world.do(world.nodes.cluster.leader)
    assert gap(world) < 3


def test_an_agent_that_refuses_an_enabled_unit_stops_it(make_world):
    world = make_world("node1")
    world["node1"].file_state = "enabled"
    world["node1"].start()
    world["node1"].elect()
    with pytest.raises(Failure, match="systemctl disable"):
        world.run(5)
    assert world.running() == []


def test_a_new_agent_on_the_holder_keeps_a_unit_that_was_enabled_and_warns(three):
    world = three()
    world["node1"].file_state = "enabled"
    world["node1"].kill_elect()
    world.run(30)
    assert world.running() == ["node1"]
    assert any("will be refused" in line for line in world["node1"].said)


def test_a_late_record_of_a_stop_does_not_replace_the_start_of_the_next_holder(three):
    world = three()
    holder = world["node1"]
    queue = holder.agent.queue
    write = queue.write

    def write_late(*operations, **conditions):
        if operations[0].key.startswith(SERVICES):
            queue.revoke(holder.agent.tenure.lease)
            holder.process.sleep(2)
        return write(*operations, **conditions)

    queue.write = write_late
    holder.stop_elect()
    world.run(5)
    assert last_move(world)[:2] == ("node2", "node1")

"""`raftctl elect` on three hosts, in virtual time: at most one of them runs the unit."""

from __future__ import annotations

import pytest

from raftd.workloads.keys import MOVES
from raftd.workloads.services import Candidate, choose
from raftd.workloads.status import QueueStatus
from tests.raftd.ha.agent.elections import UNIT, World, make_world
from tests.raftd.ha.agent.elections_nodes import NODES
from tests.raftd.ha.agent.steps import gap, move_request, running_world

pytestmark = pytest.mark.long

__all__ = ["make_world", "running_world"]

LEASE_S = 19.0
"""The TTL, the leader's margin, its next look, and a start."""
WISH = f"{MOVES}{UNIT}"


# ---- who should run it


def candidate(node: str, state: str = QueueStatus.WAITS) -> Candidate:
    return Candidate(node, int(node[-1]), state, 0)


def test_the_holder_is_chosen_unless_it_has_failed_is_drained_or_a_move_is_requested() -> None:
    one, two, three = map(candidate, NODES)
    failed = candidate("node1", "has failed (exit-code)")
    assert choose([], None, ()) is None
    assert choose([one, two, three], None, ()) is one
    assert choose([one, two, three], "node3", ()) is three
    assert choose([one, two, three], "node4", ()) is one
    assert choose([one, two, three], None, {"node1"}) is two
    assert choose([one, two, three], "node3", {"node1", "node3"}) is two
    assert choose([failed, two, three], "node1", ()) is two
    assert choose([failed, two], None, {"node2"}) is two, "a drained host is better than none"
    assert choose([failed], None, {"node1"}) is failed


# ---- one host after the other


def test_the_next_host_takes_over_when_the_unit_fails(world: World) -> None:
    world["node1"].end("signal")
    assert gap(world) < 0.5
    assert world.running() == ["node2"]
    world.run(130)
    assert world.running() == ["node2"], "it does not move back by itself"
    assert [each.node for each in world.queue()] == ["node2", "node3", "node1"]


def test_a_new_holder_publishes_its_status_when_writes_work_again(world: World) -> None:
    world.can_write = False
    world["node1"].end("signal")
    world.run(20)
    assert (world.running(), world.states()["node2"]) == (["node2"], QueueStatus.WAITS)
    world.can_write = True
    world.run(2)
    assert world.states()["node2"] == QueueStatus.RUNS


def test_an_exiting_agent_releases_the_lock_only_after_the_unit_has_stopped(world: World) -> None:
    world["node1"].stop_s = 40
    world["node1"].stop_elect()
    world.run(39)
    assert world.running() == ["node1"]
    world.run(1.5)
    assert world.running() == ["node2"]
    assert world["node1"].process is not None
    assert world["node1"].process.has_ended


def test_a_partitioned_host_stops_the_unit_in_time(world: World) -> None:
    world["node1"].cut()
    world.run(6)
    assert world.running() == ["node1"], "a short fault does no harm"
    until = world["node1"].until
    world.run(until - 4 - world.now)
    assert world.running() == []
    world.run(7)
    assert world.running() == ["node2"]


@pytest.mark.parametrize("systemd_hangs", [False, True])
def test_a_unit_that_does_not_stop_is_killed_in_time(world: World, systemd_hangs: bool) -> None:
    world["node1"].stop_s = 1000
    world["node1"].hang(systemd_hangs)
    world["node1"].cut()
    world.run(1)
    world.run(world["node1"].until - 1.2 - world.now)
    assert world.running() == ["node1"]
    world.run(0.5)
    assert world.running() == []
    assert world["node1"].result == "signal"
    world.run(6)
    assert world.running() == ["node2"]


def test_a_unit_is_killed_in_time_if_no_process_can_be_started(world: World) -> None:
    """The host has no memory or process number left, so there is no systemctl."""
    world["node1"].can_fork = False
    world["node1"].cut()
    world.run(LEASE_S)
    assert world.running() == ["node2"]


def test_an_address_leaves_with_its_unit_even_if_systemd_has_not_answered_before(
    make_world,
) -> None:
    world = make_world("node1", "node2")
    world["node1"].needs_address = world["node2"].needs_address = True
    world["node1"].elect()
    while world["node1"].state == "inactive":
        world.run(0.01)
    world["node1"].can_fork = False  # so nobody can ask systemd about the unit
    world.run(1)
    assert (world.running(), world["node1"].state) == (["node1"], "active")
    world["node2"].elect()
    world["node1"].can_fork = True
    world.lease("close", world.queue()[0].lease, "by hand")
    world.run(3)
    assert world.running() == ["node2"]


def test_if_the_agent_is_killed_the_unit_keeps_running_and_is_guarded_again(world: World) -> None:
    lease = world.queue()[0].lease
    world["node1"].kill_elect()
    world.run(130)
    assert world.queue()[0].lease == lease
    assert (world.running(), world["node1"].starts) == (["node1"], 1)
    world["node1"].cut()
    world.run(20)
    assert world.running() == ["node2"]


def test_a_killed_agent_that_cannot_resume_stops_the_unit_in_time(world: World) -> None:
    world["node1"].cut()
    world.run(3)
    world["node1"].kill_elect()
    world.run(20)
    assert world.running() == ["node2"]


def test_a_unit_keeps_the_lock_until_it_has_stopped_although_the_agent_is_killed(
    world: World,
) -> None:
    world["node1"].stop_s = 40
    world["node1"].stop_elect()
    world.run(1)
    world["node1"].kill_elect(restart=False)
    world["node1"].finish()
    world.run(38)
    assert world.running() == ["node1"]
    world.run(3)
    assert world.running() == ["node2"]


def test_breaking_the_lock_stops_the_unit_and_causes_a_failover(world: World) -> None:
    world.lease("close", world.queue()[0].lease, "it hangs")
    world.run(2)
    assert world.running() == ["node2"]
    assert "stopping app.service: lost the lock: it hangs" in world["node1"].said


def test_a_unit_that_does_not_stop_is_killed_soon_after_its_lock_is_broken(world: World) -> None:
    world["node1"].stop_s = 1000
    world.lease("close", world.queue()[0].lease, "its key was deleted")
    world.run(4)
    assert world.running() == ["node1"]
    world.run(2)
    assert world.running() == ["node2"]


def test_a_standby_takes_over_when_the_holder_loses_power(world: World) -> None:
    world["node1"].power_off()
    world.run(LEASE_S)
    assert world.running() == ["node2"]
    world["node1"].heal()
    world["node1"].elect()
    world.run(60)
    assert world.running() == ["node2"]


# ---- when raftctl starts


def test_a_new_agent_keeps_a_running_unit_if_no_other_host_has_the_lock(make_world) -> None:
    world = make_world("node1")
    world["node1"].start()
    world.run(1)
    world["node1"].elect()
    world.run(60)
    assert (world.running(), world["node1"].starts) == (["node1"], 1)


def test_a_manually_started_unit_is_stopped_if_another_host_has_the_lock(
    world: World,
) -> None:
    world.most = 2
    world["node2"].start()
    world.run(2)
    assert world.running() == ["node1"]
    assert "stopping app.service: node1 has the lock for app.service" in world["node2"].said


def test_a_manually_started_unit_on_a_partitioned_host_is_stopped(world: World) -> None:
    world["node2"].cut()
    world.run(20)
    world.most = 2
    world["node2"].start()
    world.run(4)
    assert world.running() == ["node1"]


def test_a_new_agent_stops_a_running_unit_if_it_cannot_confirm_the_lock(make_world) -> None:
    world = make_world("node1")
    world["node1"].start()
    world["node1"].cut()
    world.run(1)
    world["node1"].elect()
    world.run(9)
    assert world.running() == ["node1"]
    world.run(5)
    assert world.running() == []


# ---- administrators


def test_a_move_request_moves_the_unit_and_is_then_deleted(world: World) -> None:
    move_request(world, "node3")
    world.run(3)
    assert world.running() == ["node3"]
    assert world.get(WISH) is None
    world.run(130)
    assert world.running() == ["node3"]


def test_a_move_request_for_a_node_without_an_agent_is_deleted(world: World) -> None:
    world["node3"].stop_elect()
    world.run(1)
    move_request(world, "node3")
    world.run(3)
    assert (world.running(), world.get(WISH)) == (["node1"], None)


def test_a_drained_node_runs_the_unit_only_if_no_other_can(world: World) -> None:
    world.drain("node1", "node2")
    world.run(3)
    assert world.running() == ["node3"]
    world["node3"].stop_elect()
    world.run(3)
    assert world.running() in (["node1"], ["node2"])
    assert world["node1"].starts + world["node2"].starts == 2


# ---- a unit that fails


def test_a_unit_that_fails_on_one_host_settles_on_another(world: World) -> None:
    world["node2"].lives_s = 0.5
    world["node1"].end("exit-code")
    world.run(130)
    assert world.running() == ["node3"]
    assert world["node2"].starts == 1


def test_a_unit_that_fails_everywhere_is_started_less_and_less_often(world: World) -> None:
    for machine in world.machines.values():
        machine.lives_s = 0.5
    world["node1"].end("exit-code")
    world.run(200)
    before = [machine.starts for machine in world.machines.values()]
    world.run(600)
    after = [machine.starts for machine in world.machines.values()]
    assert all(9 <= new - old <= 11 for old, new in zip(before, after, strict=True)), (
        before,
        after,
    )
    for machine in world.machines.values():
        machine.lives_s = float("inf")
    assert gap(world) <= 61

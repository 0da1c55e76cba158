"""What a holder does when it gives up its set, and in which order."""

import pytest

from raftd.ha.agent.agent import STUCK_S
from raftd.ha.agent.holder import STEADY_S
from raftd.ha.agent.isolation import START_S
from raftd.ha.agent.states import State
from raftd.ha.local.turns import MOVE
from raftd.workloads import agents, keys, run_notes, services
from raftd.workloads.set_records import Needs
from raftd.workloads.status import QueueStatus
from tests.raftd.ha.agent.elections import make_world
from tests.raftd.ha.agent.elections_disks import MOUNT
from tests.raftd.ha.agent.elections_host import ADDRESS, UNIT
from tests.raftd.ha.agent.elections_memory import is_in, new_holder, new_host, new_standby
from tests.raftd.ha.agent.steps import CHECK, FENCED, USUAL, last_move, move_request, report
from tests.support import canned

__all__ = ["make_world", "new_holder", "new_host", "new_standby"]

RELEASE_CLAIM = f"put {keys.claim_of(UNIT)}"
RECORD_STOP = f"put {keys.SERVICES}"
DEQUEUE = f"delete {keys.UNITS}{UNIT}"
QUICK_CHECK = CHECK._replace(interval_s=0.5, failures=1)


def add_silent_standby(world):
    world.nodes.status = canned.one_down()
    world.nodes.enqueue("node3")


def last_note(world):
    events = world.nodes.store.events(f"{run_notes.RUN_NOTES}{UNIT}")
    return next(run_notes.decode(event.value) for event in events if event.value)


def test_a_move_stops_the_set_and_releases_the_claim_before_the_lock(new_holder):
    host = new_holder(check=CHECK, disk=True, notify="page", has_user=True, stop_s=0.6)
    world = host.world
    add_silent_standby(world)
    move_request(world, "node2")
    world.run_until(lambda: host.state == "deactivating", 2.5)
    world.run(0.5)
    assert report(world, "node1").phase == agents.STOPPING
    assert world.turns.taken == {MOVE}
    world.run(0.5)
    world.assert_order(
        DEQUEUE,
        "close guard",
        "choose spared commands",
        f"systemctl stop {UNIT}",
        "unit ends",
        f"systemctl stop {MOUNT}",
        RELEASE_CLAIM,
        RECORD_STOP,
        "Revoke",
        "notify stop",
        "Session",
    )
    assert not world.has_done("kill")
    assert (host.is_mounted, world.record().claim.in_use) == (False, ())
    assert last_move(world) == ("", "node1", services.WAS_MOVED)
    assert world.states() == {"node2": QueueStatus.WAITS, "node1": QueueStatus.WAITS}
    assert not world.has_done(keys.FLAPS)
    assert not world.has_done(run_notes.RUN_NOTES)

    assert world.turns.taken == {MOVE}
    successor = world.queue()[0].lease
    world.put(keys.place_of(UNIT, successor), QueueStatus.RUNS, successor)
    world.run(0.1)
    assert world.turns.taken == set()


def test_a_move_keeps_its_reason_if_the_agent_exits_during_the_stop(new_holder):
    host = new_holder()
    world = host.world
    world.before("close guard", host.stop_elect)
    move_request(world, "node2")
    world.run_until(lambda: host.process.has_ended)
    assert last_move(world) == ("", "node1", services.WAS_MOVED)


def test_a_move_whose_release_of_the_lock_is_delayed_dequeues_no_standby(new_holder):
    host = new_holder()
    world = host.world
    world.nodes.failing = {"Revoke"}
    move_request(world, "node2")
    world.run_until(lambda: is_in(host, State.JOINING))
    world.run(0.3)
    assert world.nodes.order() == ["node1", "node2"]


def test_a_drained_host_waits_for_its_turn_and_keeps_the_fence_until_the_stop(new_holder):
    host = new_holder(FENCED)
    world = host.world
    world.turns.of_others = {MOVE}
    world.put(f"{keys.DRAINED}node1", "")
    world.run(2.1)
    assert host.state == "active"
    world.turns.of_others = set()
    world.run_until(lambda: host.state == "deactivating", 0.3)
    world.run(0.5)
    world.assert_order("close guard", "unit ends", "remove fence", "Revoke")
    assert last_move(world) == ("", "node1", services.WAS_DRAINED)


def test_a_holder_whose_drain_has_ended_stops_polling_for_its_turn(new_holder):
    host = new_holder()
    world = host.world
    world.turns.of_others = {MOVE}
    world.put(f"{keys.DRAINED}node1", "")
    world.run(2.1)
    world.put(f"{keys.DRAINED}node1", None)
    world.turns.of_others = set()
    world.run(0.3)
    requested_turns = []
    world.turns.take = requested_turns.append
    world.run(1)
    assert (host.state, requested_turns) == ("active", [])


def test_a_lost_link_is_no_fault_of_the_host_even_if_it_returns_during_the_stop(new_holder):
    host = new_holder(needs_address=True)
    world = host.world
    host.set_link(is_up=False)
    host.exit("exit-code")
    world.before("close guard", lambda: host.set_link(is_up=True))
    world.run_until(lambda: is_in(host, State.WAITING))
    assert host.agent.eligibility.failures == 0


def test_a_failed_set_stops_before_silent_standbys_are_dequeued(new_holder):
    host = new_holder(needs_address=True)
    world = host.world
    add_silent_standby(world)
    world.turns.of_others = {MOVE}
    host.exit("exit-code")
    world.run_until(lambda: is_in(host, State.WAITING), 0.6)
    world.assert_order("close guard", "systemctl stop", RECORD_STOP, DEQUEUE, "Revoke")
    failure = last_move(world)[2]
    assert "exit-code" in failure
    assert world.states() == {"node2": QueueStatus.WAITS, "node1": failure}
    assert (host.has_address, host.agent.eligibility.failures) == (False, 1)
    assert not host.agent.eligibility.is_offered
    assert any(written.stop_age_ms for written in world.reports())
    world.run(2)
    assert world.states()["node1"] == QueueStatus.WAITS


def test_an_exiting_agent_dequeues_silent_standbys_first_and_waits_for_its_command(new_holder):
    host = new_holder(notify="page", notify_s=0.8)
    world = host.world
    add_silent_standby(world)
    world.run(1)
    host.stop_elect()
    world.run_until(lambda: world.has_done("notify stop"), 0.5)
    world.assert_order(DEQUEUE, "close guard", "unit ends", RECORD_STOP, "Revoke", "notify stop")
    assert world.run_until(lambda: host.process.has_ended) >= host.notify_s
    assert world.nodes.order() == ["node2"]
    assert last_move(world) == ("", "node1", services.AGENT_STOPPED)
    assert world.get(f"{keys.hosts_of(UNIT)}node1") == b""


def test_a_disabled_agent_removes_its_host_when_it_exits(new_standby):
    host = new_standby()
    host.files.retire = lambda: False
    host.stop_elect()
    host.world.run_until(lambda: host.process.has_ended)
    host.world.assert_order("Revoke", f"delete {keys.hosts_of(UNIT)}node1")
    assert host.world.nodes.order() == ["node2"]


def test_a_standby_exits_without_stopping_anything_even_if_systemd_hangs(new_standby):
    host = new_standby()
    world = host.world
    host.hang(True)
    host.stop_elect()
    world.run_until(lambda: host.process.has_ended)
    assert (world.nodes.order(), world.has_done("systemctl stop")) == (["node2"], False)


def test_a_hung_service_is_killed_after_its_stop_time(new_holder):
    host = new_holder(check=QUICK_CHECK, stop_s=1000)
    world = host.world
    host.check_status = 1
    world.run_until(lambda: host.state == "deactivating", 1)
    world.run(1)
    assert report(world, "node1").check == agents.CHECK_FAILS
    stopped_s = 1 + world.run_until(lambda: world.has_done("Revoke"), 6)
    assert stopped_s == pytest.approx(USUAL.stop_time_s, abs=0.4)
    world.run(0.1)
    assert last_move(world) == ("", "node1", f"{services.FAILED_CHECK}status 1)")
    assert len(world.nodes.store.values(keys.flaps_of(UNIT))) == 1
    assert report(world, "node1").check_series
    assert (host.agent.service_check.failure, world.probes) == ("", [])


def test_a_service_with_an_optional_check_stays_until_a_standby_is_eligible(new_holder):
    host = new_holder(check=QUICK_CHECK._replace(required=False))
    world = host.world
    world.nodes.revoke(world.queue()[1].lease)
    host.check_status = 1
    world.run(2)
    assert world.states() == {"node1": QueueStatus.AILING}
    world.nodes.enqueue("node2")
    world.run_until(lambda: is_in(host, State.WAITING))
    assert world.states()["node1"] == f"{services.FAILED_CHECK}status 1)"


def test_the_failure_of_an_optional_check_is_published_without_a_delay(new_holder):
    host = new_holder(check=QUICK_CHECK._replace(required=False, interval_s=1.3))
    world = host.world
    world.nodes.revoke(world.queue()[1].lease)
    host.check_status = 1
    world.run_until(lambda: host.agent.service_check.failure)
    world.run(0.1)
    assert world.states() == {"node1": QueueStatus.AILING}


def test_a_flapping_set_stays_for_a_while_unless_its_host_is_drained(new_holder):
    host = new_holder(check=QUICK_CHECK._replace(standby=True, required=False))
    world = host.world
    for number in range(services.FLAP_COUNT):
        world.put(f"{keys.flaps_of(UNIT)}{number}.node", "node2")
    host.check_status = 1
    world.run(2)
    assert world.states() == {"node1": QueueStatus.AILING, "node2": QueueStatus.WAITS}
    world.put(f"{keys.DRAINED}node1", "")
    world.run_until(lambda: is_in(host, State.WAITING))
    assert not world.has_done(f"put {keys.FLAPS}")


def test_a_set_that_needs_the_lock_of_another_set_is_stopped_and_then_killed(new_holder):
    host = new_holder(stop_s=1000)
    world = host.world
    world.nodes.enqueue("node3", f"{QueueStatus.PART}other.service", ADDRESS)
    host.needs_address = True
    host.files.reloads += 1
    world.run_until(lambda: host.state == "deactivating", 1.5)
    world.run(USUAL.stop_time_s + 0.5)
    assert last_move(world) == ("", "node1", f"waits for {ADDRESS}, which node3 has")


def test_a_busy_mount_keeps_the_lock_and_is_reported_with_its_users(new_holder):
    host = new_holder(disk=True, is_busy=True)
    world = host.world
    host.stop_elect()
    world.run(STUCK_S - 0.5)
    assert world.states()["node1"] == QueueStatus.RUNS
    world.run(1.5)
    assert world.states()["node1"] == f"{QueueStatus.STUCK}{MOUNT} (used by bash)"
    world.actions.clear()
    world.run(2)
    assert not world.has_done("systemctl stop")
    assert host.until > world.now + USUAL.ttl_s - 2.5
    host.is_busy = False
    world.run_until(lambda: host.process.has_ended, STUCK_S)
    assert (world.record().claim.in_use, world.nodes.order()) == ((), ["node2"])


def test_a_partitioned_host_does_not_wait_for_a_write_while_its_mount_is_busy(new_holder):
    host = new_holder(disk=True, is_busy=True)
    world = host.world
    host.cut()
    world.run_until(lambda: world.has_done("close guard"), 15)
    world.actions.clear()
    world.run(STUCK_S + 2)
    assert any(line.startswith(QueueStatus.STUCK) for line in host.said)
    assert not world.has_done("Txn")


def test_a_partitioned_host_stops_and_kills_its_set_exactly_at_the_deadlines(new_holder):
    host = new_holder(check=CHECK._replace(timeout_s=1000), stop_s=1000, check_status=0)
    world = host.world
    host.check_status = None
    host.cut()
    until = host.until
    world.run_until(lambda: host.state == "deactivating", 15)
    assert world.now == pytest.approx(until - USUAL.term_s, abs=0.01)
    assert (host.files.permits(), world.probes) == (False, [])
    world.run_until(lambda: world.has_done("kill"), 15)
    assert world.now == pytest.approx(until - USUAL.kill_s, abs=0.01)
    world.run(2)
    host.heal()
    world.run_until(lambda: is_in(host, State.WAITING), 8)
    world.run(0.1)
    assert (world.nodes.order(), last_note(world).reason) == (["node2", "node1"], run_notes.LAPSED)
    assert host.agent.eligibility.failures == 0


def test_a_host_whose_old_lease_has_survived_an_outage_dequeues_the_standbys(new_holder):
    host = new_holder()
    world = host.world
    host.cut()
    world.nodes.expires_leases = False
    world.run_until(lambda: is_in(host, State.JOINING), 20)
    world.actions.clear()
    host.heal()
    world.run_until(lambda: host.is_started, 5)
    world.assert_order(DEQUEUE, "Revoke", "Session")


def test_a_set_whose_lock_is_broken_is_stopped_immediately_and_killed_soon(new_holder):
    host = new_holder(stop_s=1000)
    world = host.world
    world.nodes.revoke_first()
    world.run_until(lambda: host.state == "deactivating", 1.1)
    world.run_until(lambda: not host.is_started, USUAL.term_s - USUAL.kill_s + 0.1)
    world.run(0.5)
    assert last_note(world).reason == "its lock was broken"


@pytest.mark.parametrize("slow_step", ["publish_status", "report", "poll_requests", "poll_hold"])
def test_a_lock_that_is_lost_during_one_step_of_a_poll_skips_all_further_steps(
    new_holder, slow_step
):
    host = new_holder()
    world = host.world

    def observe(owner, name):
        original = getattr(owner, name)

        def step(*arguments):
            world.note(f"step {name}")
            result = original(*arguments)
            if name == slow_step and world.nodes.order()[0] == "node1":
                world.nodes.revoke_first()
                world.actions.clear()
            return result

        setattr(owner, name, step)

    for name in ("publish_status", "report", "poll_requests", "poll_hold"):
        observe(host.agent, name)
    observe(host.agent.stop_request, "read")
    move_request(world, "node2")
    world.run_until(lambda: world.has_done("close guard"), 2.5)
    assert (world.nodes.order()[0], world.actions[0]) == ("node2", "close guard")


def test_a_restart_is_reported_until_the_set_is_steady_again(new_holder):
    host = new_holder(restarts=True, start_s=1)
    world = host.world
    host.exit("success")
    world.run(2)
    assert report(world, "node1").phase == agents.RESTARTING
    steady_s = world.run_until(lambda: is_in(host, State.RUNNING), STEADY_S)
    assert steady_s == pytest.approx(STEADY_S - 1, abs=0.6)
    assert (world.states()["node1"], world.has_done("systemctl stop")) == (QueueStatus.RUNS, False)


def test_a_stop_ends_a_pending_query_of_the_journal(new_holder):
    host = new_holder(restarts=True)
    world = host.world
    host.exit("signal")
    world.run_until(lambda: world.probes, 3)
    host.stop_elect()
    world.run_until(lambda: host.process.has_ended)
    assert world.probes == []


def test_a_crash_loop_moves_only_to_a_standby_that_is_not_drained(new_holder):
    host = new_holder(restarts=True)
    world = host.world
    world.put(f"{keys.DRAINED}node2", "")
    for _ in range(host.settings.crashes.max_crashes):
        host.exit("signal")
        world.run(0.3)
    world.run(3)
    assert "crashes" in report(world, "node1").failure
    assert world.nodes.order()[0] == "node1"
    world.put(f"{keys.DRAINED}node2", None)
    world.run_until(lambda: is_in(host, State.WAITING))
    assert "crashes" in last_move(world)[2]
    assert host.agent.eligibility.is_broken


def test_a_failing_set_on_a_node_that_cannot_write_leaves_for_a_confirmed_standby(new_holder):
    host = new_holder(check=QUICK_CHECK._replace(required=False))
    world = host.world
    world.nodes.failing = {"Txn", "Revoke"}
    host.check_status = 1
    world.run(3)
    assert host.state == "active"
    world.nodes.standby = "node2"
    world.run_until(lambda: world.has_done("HandOver"), 3)
    world.assert_order("unit ends", "HandOver")
    assert world.nodes.order() == ["node2"]
    assert world.nodes.handovers == [f"{services.FAILED_CHECK}status 1)"]


def test_a_healthy_set_on_a_node_without_a_quorum_looks_for_no_standby(new_holder):
    host = new_holder()
    host.cut()
    host.world.run(5)
    assert (host.state, host.world.has_done("FindStandby")) == ("active", False)


@pytest.mark.parametrize("can_write", [True, False])
def test_a_crash_loop_stays_on_the_only_host_with_its_data(new_holder, can_write):
    host = new_holder(restarts=True)
    world = host.world
    world.edit_record(lambda record: record._replace(needs=Needs(local_data=("/var/lib/app",))))
    host.agent.recorded.read()
    world.nodes.standby = "node2"
    if not can_write:
        world.nodes.failing = {"Txn"}
    for _ in range(host.settings.crashes.max_crashes):
        host.exit("signal")
        world.run(0.3)
    world.run(5)
    assert not world.has_done("systemctl stop")


def test_a_host_that_cannot_write_its_claim_hands_the_lock_over(new_standby):
    host = new_standby(disk=True)
    world = host.world
    world.nodes.failing = {"Txn", "Revoke"}
    world.nodes.standby = "node3"
    world.nodes.enqueue("node3")
    world.nodes.revoke_first()
    assert world.run_until(lambda: world.has_done("HandOver"), START_S + 3) >= START_S
    assert (world.nodes.order(), host.starts, world.nodes.handovers) == (["node3"], 0, [""])

"""What a host that has the lock does before and during the start of its set, and in which order."""

import math
from functools import partial

import pytest

from raftd.ha.agent import start_blockers
from raftd.ha.agent.clearance import BLOCKED_S, RECORD_S
from raftd.ha.agent.eligibility import Eligibility
from raftd.ha.agent.states import State
from raftd.workloads import agents, keys, run_notes, services, stops
from raftd.workloads.set_records import DataClaim, Needs
from raftd.workloads.status import QueueStatus
from tests.raftd.ha.agent.elections import make_world
from tests.raftd.ha.agent.elections_disks import DIRECTORY, MOUNT, SHARED
from tests.raftd.ha.agent.elections_host import ADDRESS, TARGET, UNIT, FakeCommand
from tests.raftd.ha.agent.elections_memory import is_in, new_holder, new_host, new_standby
from tests.raftd.ha.agent.steps import (
    CHECK,
    FENCED,
    hold,
    last_move,
    move_request,
    prefer,
    report,
    resume,
)
from tests.support import canned

__all__ = ["make_world", "new_holder", "new_host", "new_standby"]

OTHER_SET = f"{QueueStatus.PART}other.service"
PUT_CLAIM = f"put {keys.claim_of(UNIT)}"
STANDBY_CHECK = CHECK._replace(standby=True, interval_s=0.5, failures=1)


def require(world, needs):
    world.edit_record(lambda record: record._replace(needs=needs))


def test_the_locks_the_claim_the_fence_and_the_guard_precede_the_start(new_host):
    host = new_host(FENCED, CHECK, disk=True, notify="page", needs_address=True, warm_up_s=0.4)
    world = host.world
    host.elect()
    world.run_until(lambda: is_in(host, State.RUNNING))
    assert world.now >= host.active_at + host.warm_up_s
    world.run(0.1)
    world.assert_order(
        "raise priority",
        "Session",
        f"put {keys.UNITS}{ADDRESS}",
        PUT_CLAIM,
        "arm fence",
        "open guard",
        "systemctl start",
        "notify start",
        f"put {keys.SERVICES}",
        f"put {keys.UNITS}{UNIT}",
    )
    assert host.notified == [{"RAFTD_EVENT": "start", "RAFTD_UNIT": UNIT, "RAFTD_NODE": "node1"}]
    assert world.states() == {"node1": QueueStatus.RUNS}
    assert last_move(world) == ("node1", "", services.FIRST_START)
    assert world.record().needs.mounts == {MOUNT: SHARED}
    assert world.get(f"{keys.HOLDERS}{UNIT}") == b"node1"
    assert world.get(f"{keys.hosts_of(UNIT)}node1") == b""
    running = report(world, "node1")
    assert (running.phase, running.fence, running.check) == ("running", "on", "passes")
    assert (running.hazards, running.start_age_ms) == ((MOUNT,), 1)

    world.actions.clear()
    host.has_outside_mount = True
    host.has_program = False
    world.run(6)
    running = report(world, "node1")
    assert (running.outside_mounts, len(running.obstacles)) == (("/mnt/copy",), 1)
    assert not world.has_done(PUT_CLAIM)
    assert not world.has_done(f"put {keys.UNITS}")
    assert host.files.fence == host.until > world.now + FENCED.ttl_s - 3


def test_a_standby_reports_itself_and_starts_as_soon_as_the_holder_has_left(new_standby):
    host = new_standby(disk=True)
    world = host.world
    claim = DataClaim("node2", "", canned.CLUSTER_ID, world.queue()[0].lease, (MOUNT,))
    world.edit_record(lambda record: record._replace(claim=claim))
    world.run(6)
    assert world.states()["node1"] == QueueStatus.WAITS
    assert report(world, "node1").phase == agents.WAITING
    assert world.get(f"{keys.hosts_of(UNIT)}node1") == b""
    assert host.said == [f"node2 has the lock for {UNIT}"]
    assert not host.files.permits()

    world.edit_record(lambda record: record.released())
    world.nodes.revoke_first()
    world.run_until(lambda: is_in(host, State.RUNNING), 0.6)
    world.run(1.5)
    assert world.record().claim.in_use == (MOUNT,)
    assert not world.has_done(run_notes.RUN_NOTES)


def test_a_start_waits_for_the_lock_that_another_set_has(new_host):
    host = new_host(needs_address=True)
    world = host.world
    rival = world.nodes.enqueue("node3", OTHER_SET, ADDRESS)
    host.elect()
    world.run(1)
    assert world.states() == {"node1": f"waits for {ADDRESS}, which node3 has"}
    assert report(world, "node1").phase == agents.CLAIMING
    assert not world.has_done("open guard")
    world.nodes.revoke(rival)
    world.run(1)
    assert world.states() == {"node1": QueueStatus.RUNS}


def test_two_sets_that_wait_for_each_others_locks_do_not_deadlock(new_host):
    host = new_host(needs_address=True)
    world = host.world
    world.nodes.enqueue("node3", QueueStatus.WAITS, ADDRESS)
    host.elect()
    world.run(0.5)
    world.nodes.enqueue("node3", OTHER_SET)
    world.run(0.5)
    assert (world.nodes.order(), host.starts) == (["node3", "node1"], 0)


def test_a_blocked_host_yields_only_to_an_eligible_standby_that_needs_no_such_lock(new_host):
    host = new_host(needs_address=True)
    world = host.world

    def add_standby(node, units, state=QueueStatus.WAITS):
        lease = world.nodes.enqueue(node, state)
        world.put(keys.report_of(UNIT, lease), agents.encode(agents.Report(units=units)), lease)

    world.nodes.enqueue("node9", OTHER_SET, ADDRESS)
    host.elect()
    world.run(0.5)
    add_standby("node2", ())
    add_standby("node3", (UNIT, ADDRESS))
    add_standby("node4", (UNIT,), f"{QueueStatus.BROKEN}it has failed")
    world.run(BLOCKED_S)
    assert world.nodes.order()[0] == "node1"
    add_standby("node5", (UNIT,))
    world.run(0.5)
    assert world.nodes.order()[-1] == "node1"
    assert world.states()["node1"] == f"could not start (another set has {ADDRESS})"


def test_an_address_that_is_discovered_during_the_claim_is_locked_before_the_start(new_standby):
    host = new_standby(disk=True)
    world = host.world
    world.nodes.enqueue("node3", OTHER_SET, ADDRESS)
    host.has_mount = False  # The unit file was edited, and systemd was not reloaded.
    host.needs_address = True
    world.nodes.revoke_first()
    world.run(1.5)
    assert world.nodes.order(ADDRESS) == ["node3", "node1"]
    assert not world.has_done("open guard")


def test_a_hazard_that_is_discovered_during_the_claim_is_recorded_before_the_start(
    new_standby, monkeypatch
):
    host = new_standby(disk=True)
    world = host.world
    host.has_mount = False  # The unit file was edited, and systemd was not reloaded.
    monkeypatch.setattr(start_blockers, "foreign_disks", lambda *_: {UNIT})
    world.nodes.revoke_first()
    world.run_until(lambda: world.has_done("open guard"))
    assert world.record().claim.in_use == (UNIT,)


def test_a_hazard_in_the_unit_files_vetoes_a_host_before_it_joins_the_queue(new_host, monkeypatch):
    host = new_host()
    world = host.world
    monkeypatch.setattr(start_blockers, "foreign_disks", lambda *_: {UNIT})
    claim = DataClaim("node2", "", "the cluster before a restore")
    world.edit_record(lambda record: record._replace(claim=claim))
    host.elect()
    world.run_until(world.nodes.queue)
    assert b"vetoed: it is unknown whether another host" in world.nodes.queue()[0].process


@pytest.mark.parametrize("has_disk", [False, True], ids=["stateless", "disk"])
def test_only_a_set_without_data_starts_if_its_claim_cannot_be_written(new_host, has_disk):
    host = new_host(disk=has_disk)
    host.world.nodes.failing = {PUT_CLAIM}
    host.elect()
    host.world.run(RECORD_S - 0.5)
    assert host.starts == 0
    host.world.run(1.5)
    assert host.starts == (not has_disk)


def test_an_address_starts_before_its_claim_is_written(new_host):
    host = new_host(unit=TARGET)
    host.elect()
    host.world.run(0.5)
    host.world.assert_order("systemctl start", f"put {keys.claim_of(TARGET)}")


def test_a_veto_that_is_recorded_just_before_the_claim_prevents_the_start(new_host):
    host = new_host()
    world = host.world
    world.before(PUT_CLAIM, lambda: require(world, Needs({MOUNT: ""})))
    host.elect()
    world.run(2)
    assert world.states()["node1"].startswith(f"{QueueStatus.CANNOT_START}vetoed: its data is on")
    assert any(line.startswith(f"<4>cannot start {UNIT}") for line in host.said)
    assert not world.has_done("open guard")
    require(world, Needs())
    world.run_until(lambda: world.nodes.queue()[0].process == b"runs", 1.8)


def test_a_volume_with_another_file_system_is_unmounted_without_a_start(new_host):
    host = new_host(disk=True, hides_uuid=True, uuid="another")
    world = host.world
    require(world, Needs({MOUNT: SHARED}))
    host.elect()
    world.before("open guard", lambda: world.nodes.enqueue("node2"))
    world.run(2)
    assert (host.mounts, host.is_mounted, host.starts) == (1, False, 0)
    assert world.nodes.order() == ["node2", "node1"]
    assert report(world, "node1").local_data == (DIRECTORY,)


def test_a_volume_that_cannot_be_mounted_fails_the_start(new_host):
    host = new_host(disk=True, hides_uuid=True)
    world = host.world
    world.before("open guard", lambda: world.nodes.enqueue("node2"))
    unmount = partial(setattr, host, "is_mounted", False)
    world.before("systemctl start", lambda: world.at(world.now, unmount))
    host.elect()
    world.run(0.8)
    assert world.states()["node1"].startswith(f"could not start ({MOUNT}")
    assert host.starts == 0


def test_a_required_check_must_pass_before_the_start(new_host):
    host = new_host(check=STANDBY_CHECK, check_status=1)
    world = host.world
    host.elect()
    world.run(0.5)
    world.nodes.enqueue("node2", QueueStatus.UNFIT)
    world.run(BLOCKED_S + 0.5)
    assert (world.nodes.order(), host.starts) == (["node1", "node2"], 0)
    assert world.states()["node1"] == QueueStatus.UNFIT
    host.check_status = 0
    world.run_until(lambda: is_in(host, State.RUNNING))


def test_the_last_resort_starts_despite_its_check_and_leaves_for_a_healthy_standby(new_host):
    host = new_host(check=STANDBY_CHECK._replace(required=False), check_status=1)
    world = host.world
    host.elect()
    world.run(1.5)
    assert world.states() == {"node1": QueueStatus.AILING}
    world.nodes.enqueue("node2")
    world.run(1.5)
    assert world.states() == {"node2": QueueStatus.WAITS, "node1": QueueStatus.UNFIT}
    assert last_move(world) == ("", "node1", QueueStatus.AILING)
    assert len(world.nodes.store.values(keys.flaps_of(UNIT))) == 1


def test_a_vetoed_host_yields_to_a_last_resort_after_a_delay(new_host):
    host = new_host(check=STANDBY_CHECK._replace(required=False))
    world = host.world
    require(world, Needs({MOUNT: ""}))
    host.elect()
    world.run(0.5)
    world.nodes.enqueue("node2", QueueStatus.UNFIT)
    world.run(BLOCKED_S - 1)
    assert world.nodes.order() == ["node1", "node2"]
    world.run(1.5)
    assert (world.nodes.order(), host.starts) == (["node2", "node1"], 0)


def test_a_host_backs_off_after_a_failed_start_and_is_repaired_by_a_successful_one(new_host):
    host = new_host(lives_s=0.05)
    world = host.world
    host.elect()
    world.run(1)
    assert (host.starts, host.agent.eligibility.is_broken) == (1, True)
    assert "exit-code" in world.states()["node1"]
    assert world.get(f"{keys.SERVICES}{UNIT}") is None
    host.lives_s = 1000
    world.run(1)
    assert (host.starts, host.agent.eligibility.is_broken) == (2, False)
    assert world.states() == {"node1": QueueStatus.RUNS}


def test_a_failed_one_shot_part_fails_the_start_although_all_other_units_are_up(
    new_host, monkeypatch
):
    host = new_host(notify="page", start_s=0)
    world = host.world
    part = "prepare.service"
    show_unit = FakeCommand._show

    def show(command, name):
        if name != part:
            return show_unit(command, name).replace("Wants=", f"Wants={part} ")
        state = "failed" if host.starts else "inactive"
        return f"Id={part}\nLoadState=loaded\nActiveState={state}\nType=oneshot\nPartOf={UNIT}"

    monkeypatch.setattr(FakeCommand, "_show", show)
    host.elect()
    world.run_until(lambda: host.agent and host.agent.eligibility.failures)
    assert part in host.agent.eligibility.failure
    assert not world.has_done("notify start")


def test_a_missing_link_is_no_fault_of_the_host_and_its_return_ends_the_back_off(new_host):
    host = new_host(needs_address=True, has_link=False)
    world = host.world
    host.elect()
    world.run(2)
    assert (host.starts, host.agent.eligibility.failures) == (2, 0)
    host.set_link(is_up=True)
    world.run_until(lambda: is_in(host, State.RUNNING), 0.7)


def test_a_repaired_blocker_clears_the_failures_of_a_standby(new_standby):
    host = new_standby(has_program=False)
    world = host.world
    host.agent.set_eligibility(Eligibility("it has failed", is_broken=True))
    world.run(1)
    assert world.states()["node1"].startswith(QueueStatus.CANNOT_START)
    assert sum("cannot start" in line for line in host.said) == 1
    host.has_program = True
    world.run(3)
    assert world.states()["node1"] == QueueStatus.WAITS


def test_a_set_that_is_started_in_maintenance_mode_ends_an_earlier_blocker(new_host):
    host = new_host(has_program=False, start_s=100)
    world = host.world
    host.elect()
    world.run_until(lambda: host.starts)
    assert world.states()["node1"].startswith(QueueStatus.CANNOT_START)
    hold(world, "node1")
    world.run_until(lambda: is_in(host, State.HELD))
    host.has_program = True
    resume(world)
    world.run_until(lambda: is_in(host, State.STARTING))
    world.run(0.3)
    assert world.states() == {"node1": QueueStatus.WAITS}


def test_a_slow_start_that_never_completes_is_noted_for_the_history(new_host):
    host = new_host(start_s=100)
    world = host.world
    host.elect()
    world.run(1.5)
    assert not world.has_done(run_notes.RUN_NOTES)
    world.run(2)
    assert world.states() == {"node1": QueueStatus.WAITS}
    host.exit("timeout")
    world.run(0.5)
    events = world.nodes.store.events(f"{run_notes.RUN_NOTES}{UNIT}")
    notes = [run_notes.decode(event.value) for event in reversed(events) if event.value]
    assert [bool(note.reason) for note in notes] == [False, True]


@pytest.mark.parametrize("is_requested", [False, True], ids=["preference", "request"])
def test_a_preferred_host_gets_a_stopped_set_unless_a_move_is_requested(new_standby, is_requested):
    host = new_standby()
    world = host.world
    world.nodes.enqueue("node3")
    prefer(world, "node3")
    if is_requested:
        move_request(world, "node1")
    world.nodes.revoke_first()
    world.run(1.5)
    assert world.nodes.order()[0] == ("node1" if is_requested else "node3")
    assert (host.starts, world.get(f"{keys.MOVES}{UNIT}")) == (is_requested, None)


def test_a_broken_host_offers_itself_before_it_deletes_the_request_that_chose_it(new_standby):
    host = new_standby()
    world = host.world
    host.agent.set_eligibility(Eligibility("it has failed", is_broken=True, offers_at=math.inf))
    world.run(1)
    world.nodes.enqueue("node3")
    move_request(world, "node1")
    world.actions.clear()
    world.nodes.revoke_first()
    world.run_until(lambda: is_in(host, State.RUNNING))
    world.assert_order(f"put {keys.UNITS}", f"delete {keys.MOVES}", "systemctl start")


def test_a_reset_ends_the_back_off_of_a_host_that_has_the_lock(new_standby):
    host = new_standby()
    world = host.world
    host.agent.set_eligibility(Eligibility("has failed", retry_at=math.inf))
    world.nodes.revoke_first()
    world.run(1)
    assert (world.states(), host.starts) == ({"node1": "has failed"}, 0)
    lease = world.queue()[0].lease
    world.put(keys.place_of(UNIT, lease), QueueStatus.WAITS, lease)
    world.run_until(lambda: host.is_started)


def test_a_reset_just_before_a_host_gives_up_the_lock_is_not_lost(new_standby):
    host = new_standby()
    world = host.world
    host.agent.set_eligibility(Eligibility("has failed", retry_at=math.inf))
    world.nodes.revoke_first()
    world.run(1)
    lease = world.queue()[0].lease

    def reset():
        world.put(keys.place_of(UNIT, lease), QueueStatus.WAITS, lease)
        world.nodes.enqueue("node2")
        move_request(world, "node2")

    world.before(f"Get {keys.STOPS}", reset)
    world.run_until(lambda: is_in(host, State.WAITING))
    assert world.states() == {"node2": QueueStatus.WAITS, "node1": QueueStatus.WAITS}


def test_a_stopped_set_keeps_the_lock_unused_until_it_is_started(new_holder):
    host = new_holder()
    world = host.world
    key = f"{keys.STOPS}{UNIT}"
    world.nodes.revoke(world.queue()[1].lease)
    world.put(key, stops.encode(stops.Stop("alice")))
    world.run(2)
    world.assert_order("unit ends", "Revoke", f"put {key}")
    assert stops.decode(world.get(key)) == stops.Stop("alice", confirmed=True)
    assert world.states() == {"node1": QueueStatus.STOPPED}
    assert last_move(world) == ("", "node1", services.WAS_STOPPED)
    assert report(world, "node1").phase == agents.WAITING
    assert sum(key in action for action in world.actions if "Txn" in action) == 1
    world.put(key, None)
    world.run_until(lambda: host.is_started, 1.2)

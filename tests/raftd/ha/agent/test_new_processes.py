"""A new agent process continues where the previous one has stopped, after a reload or a crash."""

import pytest

from raftd.ha.agent.election import CONFIRM_TIMEOUT_S
from raftd.ha.agent.states import State
from raftd.ha.base.failure import Failure
from raftd.ha.local.settings import Settings
from raftd.ha.local.turns import RELOAD
from raftd.workloads import agents, keys, run_notes
from raftd.workloads.status import QueueStatus
from tests.raftd.ha.agent.elections import make_world
from tests.raftd.ha.agent.elections_disks import MOUNT
from tests.raftd.ha.agent.elections_host import ADDRESS, TARGET, UNIT
from tests.raftd.ha.agent.elections_memory import is_in, new_holder, new_host, new_standby
from tests.raftd.ha.agent.steps import CHECK, FENCED, SLOW, USUAL, hold, prefer, report, resume

__all__ = ["make_world", "new_holder", "new_host", "new_standby"]


def test_a_reload_extends_the_lease_and_interrupts_nothing(new_holder):
    host = new_holder(FENCED, CHECK._replace(interval_s=0.1), disk=True, exec_s=1)
    world = host.world
    world.least = 1
    prefer(world, "node2")
    lease = world.queue()[0].lease
    host.check_status = None
    world.run(0.3)
    host.reload_elect()
    world.run_until(lambda: is_in(host, State.REPLACED), 0.1)
    assert (world.turns.taken, world.probes) == ({RELOAD}, [])
    assert host.until > world.now + FENCED.ttl_s + 9
    host.check_status = 0
    world.actions.clear()
    world.run_until(lambda: is_in(host, State.RUNNING))
    world.run(0.1)
    world.assert_order("Session", "systemctl show")
    for action in ("guard", "fence", "systemctl start", "Revoke", run_notes.RUN_NOTES):
        assert not world.has_done(action)
    assert not world.has_done(f"put {keys.UNITS}")
    assert (world.queue()[0].lease, world.turns.taken) == (lease, set())
    assert host.until > world.now + FENCED.ttl_s


def test_a_reload_waits_for_its_turn_the_disk_the_node_and_the_notify_command(new_holder):
    host = new_holder(notify="page", notify_s=0.8, notify_status=1)
    world = host.world
    agent = host.agent

    def assert_postponed():
        world.run(0.6)
        assert (agent.state, world.turns.taken) == (State.RUNNING, set())

    host.reload_elect()
    assert_postponed()
    world.turns.of_others = {RELOAD}
    assert_postponed()
    world.turns.of_others = set()
    host.hung.add("etc")
    assert_postponed()
    host.hung.clear()
    world.nodes.failing = {"KeepAlive"}
    assert_postponed()
    world.nodes.failing = set()
    world.run(1.6)
    assert agent.state is State.REPLACED
    assert sum(line.startswith("reloading") for line in host.said) == 1
    assert "failed for start" in host.agent.notifications.failure
    host.reload_elect()
    world.run(0.6)
    assert host.agent.notifications.failure == ""


def test_an_agent_that_cannot_join_the_queue_can_be_reloaded(new_host):
    host = new_host()
    world = host.world
    world.nodes.failing = {"Session"}
    host.elect()
    world.run_until(lambda: is_in(host, State.JOINING))
    host.reload_elect()
    world.run_until(lambda: is_in(host, State.REPLACED))
    assert world.nodes.order() == []


def test_a_standby_keeps_its_place_in_a_reload_unless_its_ttl_has_changed(new_standby):
    host = new_standby()
    world = host.world
    world.nodes.enqueue("node3")
    for margins, order in (USUAL, ["node1", "node3"]), (SLOW, ["node3", "node1"]):
        host.settings = Settings(margins)
        agent = host.agent
        host.reload_elect()
        world.run(1.6)
        assert (agent.state, world.nodes.order()[1:]) == (State.REPLACED, order)
    assert world.nodes.store.leases()[world.queue()[2].lease].ttl_ms == SLOW.ttl_s * 1000


def test_a_set_that_has_enabled_fencing_gets_a_fenced_lease_before_its_next_start(new_holder):
    host = new_holder()
    world = host.world
    world.nodes.revoke(world.queue()[1].lease)
    hold(world, "node1")
    world.run(1.5)
    host.stop()
    host.settings = Settings(FENCED)
    host.watchdog.start()
    host.reload_elect()
    world.run(1)
    resume(world)
    world.run_until(lambda: is_in(host, State.RUNNING))
    assert host.files.load_lease().margins == FENCED
    world.assert_order("arm fence", "systemctl start")


def test_a_standby_whose_set_needs_another_ttl_queues_again(new_standby):
    host = new_standby(unit=TARGET)
    world = host.world
    host.has_service = True
    host.files.reloads += 1
    world.run(1.5)
    assert host.files.load_lease().margins == USUAL


def test_a_new_process_retries_its_lease_while_systemd_hangs(new_holder):
    host = new_holder()
    world = host.world
    world.least = 1
    host.hang(True)
    world.nodes.failing = {"Session"}
    host.kill_elect()
    world.run(1)
    world.nodes.failing = set()
    world.run(3)
    assert host.until > world.now + USUAL.ttl_s - 2.5


def test_a_new_process_that_cannot_resume_its_lease_stops_the_set_in_time(new_holder):
    host = new_holder()
    world = host.world
    until = host.until
    host.cut()
    host.kill_elect()
    world.run_until(lambda: host.state == "deactivating", 15)
    assert world.now == pytest.approx(until - USUAL.term_s, abs=0.3)


def test_a_kill_at_the_deadline_is_completed_although_the_lock_is_confirmed_afterwards(new_holder):
    host = new_holder()
    world = host.world
    world.nodes.expires_leases = False
    world.nodes.failing = {"Session"}
    world.before("systemctl daemon-reload", lambda: host.hang(True))
    host.kill_elect()
    world.run_until(lambda: world.has_done("kill"), USUAL.ttl_s)
    world.assert_order("close guard", "kill")
    world.nodes.failing = set()
    world.run(0.5)
    host.hang(False)
    world.run_until(lambda: is_in(host, State.RUNNING))
    world.assert_order("kill", "systemctl stop", "open guard", "systemctl start")
    assert (host.agent.eligibility.failures, world.has_done("Revoke")) == (0, False)


def test_a_new_process_whose_lease_is_gone_stops_the_set_immediately(new_holder):
    host = new_holder()
    world = host.world
    host.kill_elect()
    world.nodes.revoke_first()
    world.run_until(lambda: not host.is_started, 1)
    world.run(0.3)
    assert world.nodes.order() == ["node2", "node1"]


def test_a_set_that_runs_without_an_agent_is_adopted_despite_a_preference(new_host):
    host = new_host()
    world = host.world
    host.start()
    world.run(0.2)
    world.least = 1
    prefer(world, "node2")
    world.before(f"Get {keys.STOPS}", lambda: world.nodes.enqueue("node2"))
    host.elect()
    world.run(1.5)
    assert (world.states()["node1"], host.starts) == (QueueStatus.RUNS, 1)
    assert host.files.permits()
    assert world.record().claim.node == "node1"


@pytest.mark.parametrize("has_quorum", [True, False], ids=["taken", "unknown"])
def test_a_set_that_runs_without_an_agent_is_stopped_unless_it_gets_the_lock(new_host, has_quorum):
    host = new_host()
    world = host.world
    world.nodes.enqueue("node2", QueueStatus.RUNS)
    host.start()
    if not has_quorum:
        host.cut()
    host.elect()
    stopped_s = world.run_until(lambda: host.state == "deactivating", 15)
    assert stopped_s == pytest.approx(0 if has_quorum else CONFIRM_TIMEOUT_S, abs=0.6)
    assert not world.has_done("open guard")


def test_a_new_process_confirms_a_stop_request_only_after_it_has_stopped_the_set(new_holder):
    host = new_holder()
    world = host.world
    world.nodes.revoke(world.queue()[1].lease)
    host.kill_elect()
    world.put(f"{keys.STOPS}{UNIT}", "{}")
    world.run(1.5)
    world.assert_order("unit ends", f"put {keys.STOPS}")


def test_a_refused_set_is_stopped_before_the_agent_exits(new_host):
    host = new_host(file_state="enabled", stop_s=USUAL.ttl_s / 2)
    host.start()
    host.elect()
    with pytest.raises(Failure, match="at boot"):
        host.world.run(10)
    assert (host.state, host.result) == ("inactive", "success")
    assert not host.world.has_done("Session")


def test_a_holder_keeps_its_set_although_its_next_start_would_be_refused(new_holder):
    host = new_holder()
    host.world.least = 1
    host.file_state = "enabled"
    host.kill_elect()
    host.world.run(1.5)
    assert is_in(host, State.RUNNING)
    assert sum("next start will be refused" in line for line in host.said) == 1
    assert any("next start will be refused" in str(written) for written in host.world.reports())


def test_a_refused_agent_continues_in_maintenance_mode_so_that_the_set_can_be_resumed(new_holder):
    host = new_holder()
    world = host.world
    hold(world, "node1")
    world.run_until(lambda: is_in(host, State.HELD))
    host.file_state = "enabled"
    host.power_off()
    host.heal()
    host.elect()
    world.run(1)
    assert is_in(host, State.HELD)
    assert sum("next start will be refused" in line for line in host.said) == 1


def test_a_stop_that_a_crash_has_interrupted_is_finished(new_holder):
    host = new_holder(disk=True, stop_s=0.5)
    world = host.world
    host.stop_elect()
    world.run(0.3)
    host.kill_elect(restart=False)
    host.finish()
    world.run_until(lambda: host.process.has_ended)
    world.assert_order("Session", f"systemctl stop {MOUNT}", f"put {keys.claim_of(UNIT)}", "Revoke")
    assert (world.nodes.order(), host.files.load_lease()) == (["node2"], None)


def test_a_rebooted_host_releases_its_old_claim_even_if_it_cannot_join(new_holder):
    host = new_holder(disk=True)
    world = host.world
    host.power_off()
    world.nodes.revoke_first()
    world.nodes.failing = {"Session", "Txn"}
    host.boot()
    world.run_until(lambda: world.nodes.handovers, 6)
    host.power_off()
    world.nodes.failing = set()
    host.boot()
    world.run(0.5)
    assert (world.record().claim.in_use, world.nodes.order()) == ((), ["node2", "node1"])


def test_a_watchdog_reset_is_read_before_the_first_write_and_kept_until_it_is_reported(new_host):
    host = new_host()
    world = host.world
    files = host.files
    files.reset_ms = lambda: 1500 if files.load_lease() is None else 0
    files.clear_reset = lambda: world.note("clear reset")
    world.nodes.enqueue("node2", QueueStatus.RUNS)
    world.nodes.failing = {f"put {keys.AGENTS}"}
    host.elect()
    world.run(0.5)
    assert (world.has_done(f"put {keys.AGENTS}"), world.has_done("clear reset")) == (True, False)
    world.nodes.failing = set()
    world.run_until(lambda: world.has_done("clear reset"), 3)
    assert report(world, "node1").reset_ms == 1500


def test_a_set_in_maintenance_mode_guards_a_new_unit_although_its_agent_cannot_join(new_holder):
    host = new_holder()
    world = host.world
    hold(world, "node1")
    world.run_until(lambda: is_in(host, State.HELD))
    world.nodes.failing = {"Session"}
    host.kill_elect()
    world.run_until(lambda: is_in(host, State.JOINING))
    host.needs_address = True
    host.files.reloads += 1
    world.run(1)
    assert is_in(host, State.JOINING)
    assert ADDRESS in [member.name for member in host.files.members()]


def test_maintenance_mode_outlasts_processes_and_ends_without_a_restart(new_holder):
    host = new_holder(FENCED, CHECK._replace(interval_s=0.5, failures=1))
    world = host.world
    world.least = 1
    hold(world, "node1")
    world.run(1.5)
    assert (is_in(host, State.HELD), host.files.is_fenced()) == (True, False)
    assert report(world, "node1").phase == agents.HOLDING
    assert world.queue()[0].process.decode() == QueueStatus.HELD
    host.check_status = 1
    host.reload_elect()
    agent = host.agent
    world.run(1)
    assert (agent.state, host.agent.state) == (State.REPLACED, State.HELD)
    host.stop_elect()
    world.run_until(lambda: host.process.has_ended)
    assert [claim.process.decode() for claim in world.queue()] == [QueueStatus.HELD_SILENT]

    host.elect()
    world.run(0.5)
    world.nodes.revoke(world.queue()[1].lease)
    world.run(0.5)
    host.check_status = 0
    resume(world)
    world.run_until(lambda: is_in(host, State.RUNNING))
    assert (host.starts, host.files.is_fenced(), host.files.hold()) == (1, True, None)


def test_a_set_that_is_stopped_in_maintenance_mode_starts_when_that_ends(new_holder):
    host = new_holder()
    world = host.world
    hold(world, "node1")
    world.run(1.5)
    host.stop()
    world.run(1)
    assert world.queue()[0].process.decode() == QueueStatus.HELD_STOPPED
    assert (host.starts, host.files.permits()) == (1, True)
    resume(world)
    world.run_until(lambda: is_in(host, State.RUNNING))
    assert (host.starts, host.agent.eligibility.failures) == (2, 0)

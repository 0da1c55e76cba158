"""What an agent does while it waits for the lock."""

import math

from raftd.ha.agent.eligibility import Eligibility
from raftd.ha.agent.isolation import START_S
from raftd.workloads import agents, keys
from raftd.workloads.status import QueueStatus
from tests.raftd.ha.agent.elections import make_world
from tests.raftd.ha.agent.elections_host import UNIT
from tests.raftd.ha.agent.elections_memory import new_host, new_standby
from tests.raftd.ha.agent.steps import CHECK, USUAL, prefer, report

__all__ = ["make_world", "new_host", "new_standby"]


def test_a_standby_stops_a_unit_that_was_started_despite_the_guard(new_standby):
    host = new_standby(stop_s=1000)
    world = host.world
    lease = world.queue()[1].lease
    host.start()
    world.run_until(lambda: host.state == "deactivating", 1.5)
    world.run_until(lambda: not host.is_started, USUAL.term_s)
    world.run(0.5)
    assert (world.queue()[1].lease, host.files.permits()) == (lease, False)


def test_a_standby_that_has_lost_its_place_queues_again(new_standby):
    host = new_standby()
    world = host.world
    world.nodes.enqueue("node3")
    world.nodes.revoke(world.queue()[1].lease)
    world.run(0.3)
    assert world.nodes.order() == ["node2", "node3", "node1"]


def test_a_preferred_standby_requests_failback_only_while_it_is_not_broken(new_host):
    host = new_host(preflight_status=1)
    world = host.world
    host.settings = host.settings._replace(preflight="app --test")
    world.nodes.enqueue("node2", QueueStatus.RUNS)
    prefer(world, "node1", after_s=1)
    host.elect()
    world.run(6)
    assert report(world, "node1").preflight == agents.CHECK_FAILS
    assert not world.has_done(f"put {keys.MOVES}")
    host.preflight_status = 0
    host.agent.preflight.reset()
    world.run_until(lambda: world.has_done(f"put {keys.MOVES}"), 40)


def test_a_broken_standby_offers_itself_while_the_holder_is_failing(new_standby):
    host = new_standby()
    world = host.world
    host.agent.set_eligibility(Eligibility("it has failed", is_broken=True))
    world.run(1)
    assert world.states()["node1"] == f"{QueueStatus.BROKEN}it has failed"
    holder = world.queue()[0].lease
    world.put(keys.place_of(UNIT, holder), QueueStatus.AILING, holder)
    world.run(1.5)
    assert world.states()["node1"] == QueueStatus.WAITS


def test_a_standby_publishes_the_failure_of_its_check_promptly(new_standby):
    host = new_standby(check=CHECK._replace(standby=True, interval_s=0.25, failures=1))
    world = host.world
    world.run(0.5)
    assert world.states()["node1"] == QueueStatus.WAITS
    host.check_status = 1
    world.run(0.7)
    assert world.states()["node1"] == QueueStatus.UNFIT
    assert report(world, "node1").check == agents.CHECK_FAILS


def test_a_lock_that_the_node_cannot_confirm_is_handed_over(new_standby):
    host = new_standby()
    world = host.world
    world.nodes.standby = "node3"
    world.nodes.enqueue("node3")
    world.nodes.failing = {"Txn", "Revoke"}
    host.agent.set_eligibility(Eligibility("has failed", retry_at=math.inf))
    world.run(START_S + 2)
    assert not world.has_done("FindStandby")
    world.nodes.confirms_locks = False
    world.nodes.revoke_first()
    world.run_until(lambda: world.nodes.order() == ["node3"], 3)
    assert host.starts == 0


def test_a_new_agent_waits_for_its_position_before_it_gives_the_lock_up(new_host):
    host = new_host()
    world = host.world
    world.nodes.confirms_locks = False
    world.nodes.failing = {f"Range {keys.UNITS}", "Locks"}
    host.elect()
    world.run(START_S - 0.5)
    assert not world.has_done("FindStandby")
    world.run_until(lambda: world.has_done("FindStandby"))

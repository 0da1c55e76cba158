"""A set of addresses resumes after a short outage only if it still has its locks."""

import pytest

from raftd.ha.agent.states import State
from raftd.ha.agent.suspension import CONFIRM_S, MAX_SUSPENSIONS
from raftd.workloads import keys
from tests.raftd.ha.agent.elections import make_world
from tests.raftd.ha.agent.elections_host import ADDRESS, TARGET
from tests.raftd.ha.agent.elections_memory import is_in, new_holder, new_host
from tests.raftd.ha.agent.steps import CHECK

__all__ = ["make_world", "new_holder", "new_host"]


def suspend(host):
    """Begin an outage in which the lease does not expire, as while there is no quorum."""
    world = host.world
    world.nodes.expires_leases = False
    host.cut()
    world.run_until(lambda: not host.files.permits(), 3)
    assert world.running() == []


def is_stopped(host):
    return host.world.has_done("systemctl stop")


def test_the_address_returns_after_the_confirmation_and_before_the_command(new_holder):
    check = CHECK._replace(standby=False, interval_s=1, timeout_s=1000)
    host = new_holder(check=check, unit=TARGET, notify="page", notify_s=0.01)
    world = host.world
    host.check_status = None
    world.run(1)
    suspend(host)
    world.run(0.4)
    assert (world.probes, host.notified[-1]["RAFTD_EVENT"]) == ([], "stop")
    host.heal()
    world.run_until(world.running, 0.6)
    world.run(0.05)
    assert not world.has_done("notify start")
    world.run(1.2)
    world.assert_order("close guard", "notify stop", "ConfirmLocks", "open guard", "notify start")
    assert sum(len(report.gaps) for report in world.reports()) == 1
    assert not is_stopped(host)


def test_a_set_is_stopped_if_its_outages_keep_recurring(new_holder):
    host = new_holder(unit=TARGET)
    for _ in range(MAX_SUSPENSIONS):
        suspend(host)
        host.heal()
        host.world.run_until(host.world.running)
    assert not is_stopped(host)
    suspend(host)
    host.world.run_until(lambda: is_stopped(host), 0.1)


@pytest.mark.parametrize("cause", ["exit", "address stays", "process exits", "lock taken"])
def test_a_suspension_ends_with_a_stop_if_the_set_cannot_resume(new_holder, cause):
    host = new_holder(unit=TARGET)
    world = host.world
    suspend(host)
    world.run(0.2)
    assert not is_stopped(host)
    match cause:
        case "exit":
            host.stop_elect()
        case "address stays":
            host.keeps_address = True
        case "process exits":
            host.has_address = False
        case "lock taken":
            world.put(keys.place_of(ADDRESS, world.queue()[0].lease), None)
            world.nodes.enqueue("node3", unit=ADDRESS)
            host.heal()
    world.run_until(lambda: is_stopped(host), 0.6)
    assert not world.has_done("open guard")


def test_a_lease_that_is_renewed_but_not_confirmed_is_given_up(new_holder):
    host = new_holder(unit=TARGET)
    world = host.world
    suspend(host)
    world.nodes.hanging = {"ConfirmLocks"}
    host.heal()
    assert world.run_until(lambda: is_in(host, State.WAITING), CONFIRM_S + 1) >= CONFIRM_S
    assert not world.has_done("open guard")

"""A set's claim decides when another host may use its disks and containers, in virtual time."""

from __future__ import annotations

import pytest

from raftd.errors import NoQuorum
from raftd.ha.agent.queue import Queue
from raftd.ha.local.settings import Settings
from raftd.workloads import keys, services
from raftd.workloads.set_records import CONTAINERS, Risk, SetRecord
from raftd.workloads.status import QueueStatus
from tests.raftd.ha.agent.elections import UNIT, make_world
from tests.raftd.ha.agent.elections_containers import containers
from tests.raftd.ha.agent.elections_disks import MOUNT, disk_world
from tests.raftd.ha.agent.steps import (
    CHECK,
    FENCED,
    hold,
    move_request,
    report,
    resume,
    seconds_until,
    starts,
    status,
    three,
)

__all__ = ["containers", "disk_world", "make_world", "three"]

pytestmark = pytest.mark.long

EXPIRY_S = 22
"""The usual lease has expired after this time."""


def expect_standby_to_run(world, limit_s):
    world.drain("node1")  # Otherwise, the last holder would take precedence.
    seconds_until(world, lambda: world.running() in (["node2"], ["node3"]), limit_s)


def boot_with_a_veto(machine):
    """Boot a host that cannot start the set, because it lacks the watchdog daemon."""
    machine.settings = Settings(FENCED)
    machine.heal()
    machine.elect()


def fail_writes(monkeypatch, is_affected):
    """Fail the agents' writes with an affected operation. Return a function that ends this."""
    write = Queue.write

    def failing_write(queue, *operations, **options):
        if any(map(is_affected, operations)):
            raise NoQuorum("no quorum")
        return write(queue, *operations, **options)

    monkeypatch.setattr(Queue, "write", failing_write)
    return lambda: monkeypatch.setattr(Queue, "write", write)


def is_claim(operation):
    return operation.key == keys.claim_of(UNIT)


def claim_of(world):
    claim = world.record().claim
    return claim.node, claim.in_use


# ---- claiming


def test_nothing_is_mounted_until_the_claim_is_committed(disk_world, monkeypatch):
    world = disk_world()
    repair = fail_writes(monkeypatch, lambda put: put.key == f"{keys.HOLDERS}{UNIT}")
    move_request(world, "node2")
    world.run(8)
    assert world.disk_users() == []
    repair()
    seconds_until(world, world.running, 10)
    assert claim_of(world) == (world.running()[0], (MOUNT,))


def test_a_service_does_not_start_until_the_uuid_of_its_volume_is_recorded(disk_world, monkeypatch):
    world = disk_world(everywhere={"hides_uuid": True})
    world["node1"].stop_elect()
    world["node2"].stop_elect()
    world["node3"].stop_elect()
    world.run(3)
    world.edit_record(lambda record: record._replace(needs=record.needs.without([MOUNT])))
    earlier_starts = starts(world)
    repair = fail_writes(monkeypatch, lambda put: "uuid-of" in getattr(put, "value", ""))
    world["node1"].elect()
    world.run(2)
    assert starts(world) == earlier_starts
    repair()
    seconds_until(world, world.running, 3)
    assert world.record().needs.mounts[MOUNT]


# ---- releasing


def test_a_move_releases_the_claim_before_the_lock(disk_world):
    """A standby that has just read the holder's claim must not veto its start."""
    world = disk_world()
    for target in ("node2", "node1", "node3"):
        standby = world[target]
        standby.agent.recorded._read_at = world.now + 5  # It does not poll during the move.
        world[world.running()[0]].has_user = True
        move_request(world, target)
        world.run(3)
        assert world.disk_users() == [target]
    assert starts(world) == 4
    assert not any("cannot start" in line for each in world.machines.values() for line in each.said)


def test_a_busy_mount_in_a_partition_blocks_the_standbys_until_it_is_unmounted(disk_world):
    world = disk_world()
    world["node1"].is_busy = True
    world["node1"].cut()
    world.run(EXPIRY_S)
    assert world.running() == []
    assert "--confirm-off node1" in world.states()["node2"]
    world["node1"].is_busy = False
    world["node1"].heal()
    expect_standby_to_run(world, 20)


@pytest.mark.parametrize("remedy", ["boot", "boot-behind-a-firewall", "confirm-off"])
def test_the_standbys_of_a_dead_host_wait_for_its_boot_or_an_administrator(disk_world, remedy):
    world = disk_world()
    world["node1"].power_off()
    world.run(EXPIRY_S)
    assert world.running() == []
    if remedy == "confirm-off":
        world.edit_record(SetRecord.released)
    else:
        boot_with_a_veto(world["node1"])
    if remedy == "boot-behind-a-firewall":
        world["node1"].block_calls()
    expect_standby_to_run(world, 30)


def test_a_host_with_the_lock_that_cannot_start_releases_its_old_claim(disk_world):
    world = disk_world()
    for name in ("node3", "node2"):
        world[name].stop_elect()
    world.run(2)
    machine = world["node1"]
    machine.power_off()
    machine.settings = Settings(check=CHECK._replace(standby=True))
    machine.check_status = 1
    world.run(EXPIRY_S)
    machine.elect()
    world.run(4)
    machine.heal()
    seconds_until(world, lambda: claim_of(world) == ("node1", ()), 20)
    assert world.running() == []


@pytest.mark.parametrize("obstacle", ["is_busy", "has_outside_mount"])
def test_a_one_way_partition_releases_the_claim_only_after_the_unmount(disk_world, obstacle):
    world = disk_world()
    machine = world["node1"]
    machine.block_calls()
    setattr(machine, obstacle, True)
    machine.exit("exit-code")
    world.run(15)
    assert claim_of(world) == ("node1", (MOUNT,))
    setattr(machine, obstacle, False)
    expect_standby_to_run(world, 30)


def test_a_host_that_has_mounted_the_disk_elsewhere_keeps_its_claim_after_a_boot(disk_world):
    world = disk_world()
    machine = world["node1"]
    machine.power_off()
    world.run(EXPIRY_S)
    machine.has_outside_mount = True
    boot_with_a_veto(machine)
    world.run(8)
    assert claim_of(world) == ("node1", (MOUNT,))
    machine.has_outside_mount = False
    expect_standby_to_run(world, 10)


def test_a_replaced_host_does_not_release_the_claim_of_its_predecessor(disk_world):
    world = disk_world()
    machine = world["node1"]
    machine.power_off()
    machine.machine_id = "another-machine"
    machine.boot()
    world.run(EXPIRY_S)
    assert world.running() == []
    assert "an earlier machine with the name node1" in world.states()["node1"]


def test_the_lock_stays_with_one_of_the_vetoed_hosts(disk_world):
    world = disk_world()
    world["node1"].power_off()
    world.drain("node2")
    world.run(EXPIRY_S + 8)
    leases = [each.lease for each in world.queue()]
    move_request(world, "node2")
    world.run(15)
    assert [each.lease for each in world.queue()] == leases
    assert [status(world, name) for name in ("node2", "node3")] == [QueueStatus.CANNOT_START] * 2


def test_an_accepted_risk_lets_a_standby_start_when_the_lease_has_expired(disk_world):
    world = disk_world()
    risks = [Risk.UNFENCED_DISK]
    world.edit_record(lambda record: record._replace(needs=record.needs.accepting(risks)))
    world["node1"].power_off()
    expect_standby_to_run(world, EXPIRY_S)
    assert world.record().needs.accepted == (Risk.UNFENCED_DISK,)


# ---- fencing


def test_a_fenced_set_fails_over_without_a_release(disk_world):
    world = disk_world(FENCED)
    assert claim_of(world) == ("node1", ())
    world["node1"].is_busy = True
    world["node1"].cut()
    expect_standby_to_run(world, 45)
    assert world["node1"].watchdog.resets == 1


def test_a_set_counts_as_fenced_only_if_its_current_lease_is(disk_world):
    world = disk_world()
    machine = world["node1"]
    machine.settings = Settings(FENCED)
    machine.watchdog.start()
    machine.reload_elect()
    world.run(4)
    assert (machine.starts, machine.files.is_fenced()) == (1, False)
    assert claim_of(world) == ("node1", (MOUNT,))


def test_a_partly_running_set_without_its_fence_keeps_its_claim(disk_world):
    world = disk_world()
    machine = world["node1"]
    hold(world, "node1")
    world.run(3)
    machine.settings = Settings(FENCED)
    machine.reload_elect()
    machine.state = "activating"
    world.run(2)
    resume(world)
    world.run(4)
    assert (machine.is_mounted, machine.files.is_fenced()) == (True, False)
    assert claim_of(world) == ("node1", (MOUNT,))


def test_a_new_agent_keeps_the_fence_while_the_disk_is_mounted_outside_the_set(disk_world):
    world = disk_world(FENCED)
    machine = world["node1"]
    assert report(world, "node1").outside_mounts == ()
    machine.has_outside_mount = True
    world.run(3)
    assert report(world, "node1").outside_mounts
    move_request(world, "node2")
    world.run(3)
    assert (machine.is_mounted, world.disk_users()) == (False, ["node1"])
    machine.kill_elect()
    world.run(5)
    assert machine.files.is_fenced()
    machine.cut()
    expect_standby_to_run(world, 45)


# ---- unknown claims


def run_without_a_claim(world, key):
    """Leave the trace of an agent on node3 that writes no claims."""
    move = services.encode(services.Move("node3", "node1"))
    world.put(f"{key}{UNIT}", "node3" if key == keys.HOLDERS else move)


def stop_all_agents(world):
    for name in ("node3", "node2", "node1"):
        world[name].stop_elect()
        world.run(1.5)


@pytest.mark.parametrize("key", [keys.HOLDERS, keys.SERVICES], ids=["holder", "move"])
def test_no_host_starts_after_an_agent_that_writes_no_claim(disk_world, key):
    world = disk_world()
    stop_all_agents(world)
    run_without_a_claim(world, key)
    world["node1"].elect()
    world.run(3)
    assert world.running() == []
    assert "--data-on node1" in world.states()["node1"]


def test_no_host_starts_after_a_restore_until_the_data_is_assigned(disk_world):
    world = disk_world()
    backup = {key: world.get(key) for key in (keys.needs_of(UNIT), keys.claim_of(UNIT))}
    stop_all_agents(world)
    world.do(world.nodes.replace_cluster)
    world.run(5)
    for key, value in backup.items():
        world.put(key, value.decode())
    world["node1"].elect()
    world["node2"].elect()
    world.run(8)
    assert world.running() == []
    assert "it is unknown whether another host still uses" in world.states()["node1"]

    cluster = world.nodes.cluster.cluster_id.hex()
    claim = world.record().claim._replace(cluster=cluster, lease=0, in_use=())
    world.edit_record(lambda record: record._replace(claim=claim))
    seconds_until(world, world.running, 5)


@pytest.mark.parametrize("is_held", [False, True], ids=["running", "held"])
def test_the_record_never_stops_a_set_and_its_host_claims_it(disk_world, is_held):
    world = disk_world()
    if is_held:
        hold(world, "node1")
        world.run(3)
    needs = world.record().needs._replace(mounts={"srv-other.mount": ""}, safeguards=("fence",))
    world.edit_record(lambda record: record._replace(needs=needs))
    run_without_a_claim(world, keys.HOLDERS)
    world["node1"].reload_elect()
    world.run(7)
    if is_held:
        assert not world.record().is_claim_unknown
        resume(world)
        world.run(4)
    assert (status(world, "node1"), starts(world)) == (QueueStatus.RUNS, 1)
    assert not world.record().is_claim_unknown
    assert claim_of(world) == ("node1", (MOUNT,))


# ---- other hazards


@pytest.mark.parametrize("has_slice", [False, True], ids=["unprotected", "protected"])
def test_only_a_protected_container_passes_by_expiry(containers, make_world, has_slice):
    world = make_world("node1", "node2")
    for machine in world.machines.values():
        machine.has_slice = has_slice
        machine.elect()
        world.run(1)
    assert (CONTAINERS.encode() in world.get(keys.claim_of(UNIT))) is not has_slice
    world["node1"].power_off()
    world.run(EXPIRY_S)
    assert world.running() == ["node2"] * has_slice
    world["node1"].heal()
    world["node1"].elect()
    expect_standby_to_run(world, 15)


def test_drbd_that_raftd_does_not_manage_passes_only_by_release(three, monkeypatch):
    monkeypatch.setattr(
        "raftd.ha.agent.start_blockers.foreign_disks", lambda graph, names: {"drbd@r0.service"}
    )
    world = three()
    world["node1"].power_off()
    world.run(EXPIRY_S)
    assert world.running() == []
    assert "node1 may still use drbd@r0.service" in world.states()["node2"]

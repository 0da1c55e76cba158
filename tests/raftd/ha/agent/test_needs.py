"""A host starts a set only if it has what the set's record lists, in virtual time."""

from __future__ import annotations

import pytest

from raftd.ha.local.settings import Settings
from raftd.workloads import keys
from raftd.workloads.set_records import EXCLUSIVE, FENCE, Risk
from raftd.workloads.status import QueueStatus
from tests.raftd.ha.agent.elections import UNIT, make_world
from tests.raftd.ha.agent.elections_disks import DIRECTORY, IP, MOUNT, SHARED, disk_world
from tests.raftd.ha.agent.steps import (
    CHECK,
    FENCED,
    USUAL,
    last_move,
    move_request,
    seconds_until,
    starts,
    status,
)

__all__ = ["disk_world", "make_world"]

pytestmark = pytest.mark.long

EXCLUSIVE_SETTINGS = Settings(USUAL, CHECK._replace(exclusive=True))
LACKS = {
    "mount": ({"has_mount": False}, USUAL, f"--remove {MOUNT}"),
    "file-system": ({"uuid": "another"}, USUAL, "is another file system"),
    "volume": ({"uuid": "another", "hides_uuid": True}, USUAL, "is another file system"),
    "fence": ({"settings": Settings(USUAL)}, FENCED, "--remove fence"),
}
LOCAL = {"has_mount": False, "local_data": [DIRECTORY]}


@pytest.mark.parametrize("lack", LACKS)
def test_a_host_that_lacks_what_the_set_needs_does_not_start_it(disk_world, lack):
    difference, margins, advice = LACKS[lack]
    world = disk_world(margins, node2=difference, node3=difference)
    assert world.record().needs.mounts == {MOUNT: SHARED}
    world["node1"].stop_elect()
    world.run(6)
    assert (world.running(), starts(world)) == ([], 1)
    assert all(advice in state for state in world.states().values())
    mounts = [machine.mounts for machine in world.machines.values()]
    world["node1"].elect()
    seconds_until(world, lambda: world.running() == ["node1"], 5)
    assert [machine.mounts for machine in world.machines.values()] == [2, *mounts[1:]]
    assert max(mounts) == 1


def test_a_move_that_its_target_vetoes_is_recorded_as_failed(disk_world):
    world = disk_world(node2=LACKS["volume"][0])
    move_request(world, "node2")
    world.run(10)
    assert last_move(world) == (*world.running(), "node1", "its move to node2 has failed")


@pytest.mark.parametrize(
    ("node3", "successor"),
    [({}, "node3"), ({"has_mount": False}, "node2")],
    ids=["eligible-standby", "vetoed-standby"],
)
def test_a_host_that_lacks_an_address_is_the_last_resort(disk_world, node3, successor):
    world = disk_world(node2={"needs_address": False}, node3=node3)
    world["node1"].stop_elect()
    world.run(4)
    assert (world.running(), starts(world)) == ([successor], 2)
    assert world.record().needs.addresses == (IP,)


def test_a_vetoed_host_passes_the_lock_to_the_last_resort(disk_world):
    world = disk_world(node2={"has_mount": False}, node3={"needs_address": False})
    world["node1"].stop_elect()
    seconds_until(world, lambda: world.running() == ["node3"], 4)


def test_the_record_loses_the_address_that_its_holder_drops(disk_world):
    world = disk_world()
    machine = world["node1"]
    machine.needs_address = machine.has_address = False
    machine.files.reloads += 1
    seconds_until(world, lambda: world.record().needs.addresses == (), 10)


@pytest.mark.parametrize(
    ("safeguard", "settings"), [(FENCE, Settings(FENCED)), (EXCLUSIVE, EXCLUSIVE_SETTINGS)]
)
def test_the_record_loses_the_safeguard_that_its_holder_drops(disk_world, safeguard, settings):
    world = disk_world(node1={"settings": settings})
    assert world.record().needs.safeguards == (safeguard,)
    assert status(world, "node2") is QueueStatus.CANNOT_START
    world["node1"].settings = Settings(USUAL)
    world["node1"].reload_elect()
    world.run(5)
    assert world.record().needs.safeguards == ()
    assert (status(world, "node2"), starts(world)) == (QueueStatus.WAITS, 1)


# ---- local data


@pytest.fixture(name="world")
def world_with_local_data(disk_world):
    world = disk_world(everywhere=LOCAL)
    seconds_until(world, lambda: world.record().needs.local_data, 10)
    return world


def test_data_that_only_two_inspections_show_is_not_recorded(disk_world):
    world = disk_world(everywhere=LOCAL)
    world.run(4)
    world["node1"].local_data = []
    world.run(8)
    assert world.record().needs.local_data == ()


@pytest.mark.parametrize("is_confirmed", [True, False])
def test_a_drain_waits_until_data_that_was_seen_once_is_confirmed(disk_world, is_confirmed):
    world = disk_world(everywhere=LOCAL)
    assert not world.record().needs.local_data
    world.drain("node1")
    world.run(2)
    assert (world.running(), starts(world)) == (["node1"], 1)
    if not is_confirmed:
        world.storage = None
        world["node1"].local_data = []
    world.run(10)
    assert (world.running() == ["node1"]) == is_confirmed


def test_local_data_stays_recorded_after_a_reload_and_a_stop(world):
    machine = world["node1"]
    machine.local_data = []
    machine.reload_elect()
    world.run(12)
    machine.stop_elect()
    world.run(4)
    assert world.running() == []
    assert f"its data in {DIRECTORY} is on node1" in world.states()["node2"]


def test_a_mount_that_covers_the_data_clears_it(world):
    machine = world["node1"]
    machine.has_mount = True
    machine.files.reloads += 1
    world.storage = None  # The administrator has copied the data.
    machine.exit("exit-code")
    seconds_until(world, lambda: world.record().needs.local_data == (), 15)
    assert (machine.is_mounted, [*world.record().needs.mounts]) == (True, [MOUNT])


def test_a_move_never_stops_a_service_with_local_data(world):
    """The standbys have not yet noticed that they are vetoed."""
    for name in ("node2", "node3"):
        world[name].agent.recorded._read_at = world.now + 5
    assert status(world, "node2") is QueueStatus.WAITS
    move_request(world, "node2")
    world.run(3)
    assert (world.running(), starts(world)) == (["node1"], 1)


@pytest.mark.parametrize("is_drained", [False, True])
def test_a_service_with_local_data_restarts_on_its_host(world, is_drained):
    world.drain(*["node1"] * is_drained)
    world["node1"].exit("exit-code")
    world.run(6)
    assert (world.running(), starts(world)) == (["node1"], 2)
    world["node1"].power_off()
    world.run(22)
    world["node1"].boot()
    seconds_until(world, lambda: world.running() == ["node1"], 15)


def test_a_replaced_host_does_not_have_the_data_of_its_predecessor(world):
    machine = world["node1"]
    machine.stop_elect()
    world.run(2)
    machine.machine_id = "another-machine"
    machine.elect()
    world.run(4)
    assert world.running() == []
    assert "is on an earlier machine with the name node1" in world.states()["node1"]


def test_a_service_fails_over_if_each_host_has_its_own_data(world):
    risks = [Risk.LOCAL_DATA]
    world.edit_record(lambda record: record._replace(needs=record.needs.accepting(risks)))
    world.storage = None
    world["node1"].stop_elect()
    seconds_until(world, lambda: world.running() in (["node2"], ["node3"]), 4)


def test_a_mute_is_copied_into_the_record_only_once(disk_world):
    world = disk_world(everywhere=LOCAL)
    mute = f"{keys.MUTES}service-local-data/app"
    world.put(mute, '{"until_ms": 0}')
    assert world.record().needs.accepted == ()
    for key in (keys.needs_of(UNIT), keys.claim_of(UNIT)):  # as before an upgrade
        world.put(key, None)
    world.run(6)
    world.put(mute, None)
    assert world.record().needs.accepted == (Risk.LOCAL_DATA,)

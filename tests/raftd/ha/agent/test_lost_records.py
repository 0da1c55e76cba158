"""A restore of a backup that is older than the set's record, in virtual time."""

from __future__ import annotations

import json
import random

import pytest

from raftd.workloads import keys
from raftd.workloads.set_records import DataClaim, Needs, Risk
from tests.raftd.ha.agent.elections import UNIT, make_world
from tests.raftd.ha.agent.elections_disks import DIRECTORY, disk_world
from tests.raftd.ha.agent.steps import FENCED, USUAL, seconds_until, seeds, starts

__all__ = ["disk_world", "make_world"]

pytestmark = pytest.mark.long

LOCAL = {"has_mount": False, "local_data": [DIRECTORY]}
SAVED_S = 20
"""After this time, the data has been detected, and every host has saved its copy of the record."""
BEFORE_THE_DATA = {
    keys.needs_of(UNIT): json.dumps(Needs()._asdict()),
    keys.claim_of(UNIT): json.dumps(DataClaim("node2", "machine-of-node2", "old", 7)._asdict()),
}
BACKUPS = [{}, {f"{keys.HOLDERS}{UNIT}": "node2"}, BEFORE_THE_DATA]


def local_world(disk_world):
    return disk_world(USUAL, node1=LOCAL, node2=LOCAL, node3=LOCAL)


def restore(world, backup):
    world.run(SAVED_S)
    for name in ("node3", "node2", "node1"):
        world[name].stop_elect()
        world.run(1.5)
    world.do(world.nodes.replace_cluster)
    world.run(5)
    for key, value in backup.items():
        world.put(key, value)


def assign_data(world, node):
    claim = DataClaim(node, "", world.nodes.cluster.cluster_id.hex())
    world.edit_record(lambda record: record._replace(claim=claim, is_claim_unknown=False))


@pytest.mark.parametrize("seed", seeds(12, in_ci=3))
def test_no_host_starts_without_the_data_however_old_the_backup_is(disk_world, seed):
    rng = random.Random(seed)
    world = local_world(disk_world)
    restore(world, BACKUPS[seed % len(BACKUPS)])
    names = rng.sample(sorted(world.machines), 3)
    world[names[-1]].files.copy = None  # This host has been reinstalled.
    for name in names[:-1]:
        world[name].elect()
        world.run(rng.uniform(0.5, 6))
        if rng.random() < 0.5:
            world[name].kill_elect()
    world[names[-1]].elect()
    world.run(8)
    assert (world.running(), starts(world)) == ([], 1)
    assert f"which host has its current data in {DIRECTORY}" in world.states()["node2"]

    assign_data(world, "node1")
    seconds_until(world, lambda: world.running() == ["node1"], 10)


def test_the_data_can_be_assigned_before_any_agent_has_started(disk_world):
    world = local_world(disk_world)
    restore(world, {})
    assign_data(world, "node1")
    world["node2"].elect()
    world.run(5)
    assert f"its data in {DIRECTORY} is on node1" in world.states()["node2"]
    world["node1"].elect()
    seconds_until(world, lambda: world.running() == ["node1"], 10)


def test_a_removed_directory_does_not_return_from_a_copy(disk_world):
    world = local_world(disk_world)
    restore(world, {})
    world["node2"].elect()
    world.run(3)
    world.storage = None
    world["node2"].local_data = []
    world.edit_record(lambda record: record._replace(needs=record.needs.without([DIRECTORY])))
    seconds_until(world, lambda: world.running() == ["node2"], 10)
    world["node3"].elect()
    world.run(8)
    assert not world.record().protects_data
    assert world["node3"].files.copy is None


def test_an_unfenced_disk_waits_for_the_administrator(disk_world):
    world = disk_world()
    restore(world, {})
    world["node2"].elect()
    world.run(5)
    assert "it is unknown whether another host still uses" in world.states()["node2"]
    assign_data(world, "node2")
    seconds_until(world, lambda: world.running() == ["node2"], 10)


@pytest.mark.parametrize("is_fenced", [True, False], ids=["fenced", "accepted"])
def test_a_set_that_can_run_anywhere_does_not_wait(disk_world, is_fenced):
    world = disk_world(FENCED) if is_fenced else local_world(disk_world)
    if not is_fenced:
        risks = [Risk.LOCAL_DATA]
        world.edit_record(lambda record: record._replace(needs=record.needs.accepting(risks)))
        world.storage = None
    restore(world, {})
    world["node2"].elect()
    seconds_until(world, lambda: world.running() == ["node2"], 10)

"""The agent in virtual time: local data and unreachable addresses in its report."""

from __future__ import annotations

import json
import random

import pytest

from raftd.workloads.keys import needs_of
from tests.raftd.ha.agent.elections import make_world
from tests.raftd.ha.agent.elections_nodes import NODES
from tests.raftd.ha.agent.steps import hold, move_request, report, seeds, three

__all__ = ["make_world", "three"]


def results(world):
    """Return whether the holder reports data, and whether each standby blames this holder."""
    holder, *standbys = world.queue()
    blames = [report(world, each.node).probed_lease == holder.lease for each in standbys]
    return [bool(report(world, holder.node).local_data), *blames]


def accept_local_data(world):
    world.put(needs_of(world.unit), json.dumps({"accepted": ["local-data"]}))


def set_faults(machine, is_faulty):
    machine.is_filtered, machine.local_data = is_faulty, ["/var/lib/app"] * is_faulty


def test_local_data_and_unreachable_addresses_are_reported_until_the_set_moves(three):
    world = three()
    accept_local_data(world)
    set_faults(world["node1"], True)
    world.run(30)
    assert results(world) == [True] * 3
    move_request(world, "node2")
    world.run(3)
    assert results(world) == [False] * 3


@pytest.mark.long
@pytest.mark.parametrize("seed", seeds(2))
def test_lasting_changes_are_reported_within_a_minute_and_brief_ones_never(three, seed):
    world, chance = three(), random.Random(seed)
    accept_local_data(world)
    move_request(world, node := chance.choice(NODES))
    world.run(chance.uniform(15, 45))
    for is_faulty in (True, False):
        set_faults(world[node], is_faulty)
        world.run(50)
        for _ in range(6):
            for state, seconds in ((not is_faulty, 6), (is_faulty, chance.randint(7, 12))):
                set_faults(world[node], state)
                for _ in range(seconds):
                    assert results(world) == [is_faulty] * 3
                    world.run(1)
    assert (world.running(), world[node].starts) == ([node], 1)


@pytest.mark.long
def test_an_address_in_maintenance_mode_is_not_reported_as_unreachable(three):
    world = three()
    hold(world, "node1")
    world["node1"].is_filtered = True
    world.run(50)
    assert (report(world, "node1").phase, report(world, "node2").unreachable) == ("held", ())


@pytest.mark.long
def test_an_inspection_that_hangs_or_fails_does_not_disturb_the_set(three):
    world = three()
    world["node1"].local_data = None  # this raises TypeError
    world.run(6)
    world["node1"].hung.add("proc")
    world.run(35)
    assert (world.running(), world["node1"].starts) == (["node1"], 1)
    move_request(world, "node2")
    world.run(3)
    assert world.running() == ["node2"]

"""Fixtures, observations and an administrator's actions for the simulated hosts of elections.py."""

from __future__ import annotations

import os

import pytest

from raftd.ha.base.margins import Margins
from raftd.ha.local.settings import CheckSettings, Settings
from raftd.workloads import agents, preferences, services
from raftd.workloads.keys import HOLDS, MOVES, PREFERENCES, SERVICES, report_of
from raftd.workloads.preferences import Preference
from raftd.workloads.services import ASKED, RESUMING, SAVED, Hold, Move
from raftd.workloads.status import QueueStatus
from tests.raftd.ha.agent.elections import UNIT, World
from tests.raftd.ha.agent.elections_nodes import NODES


def move_request(world: World, node: str) -> None:
    world.put(f"{MOVES}{world.unit}", node)


def gap(world: World) -> float:
    """The seconds until the unit is active somewhere, after it was not."""
    began = world.now
    while not any(each.state == "active" for each in world.machines.values()):
        world.run(0.1)
        assert world.now < began + 100
    return world.now - began


USUAL, FAST, SLOW = Margins(), Margins(2, 0), Margins(60, 40)
FENCED = Margins(30, fences=True)
CHECK = CheckSettings("command", "probe")


@pytest.fixture
def three(make_world):
    def three(margins=USUAL, check=None, **options):
        """node1 runs the unit with an address, and node2 and node3 wait."""
        world = make_world(*NODES, **{"election_s": 0.4 if margins == FAST else 2.5, **options})
        for machine in world.machines.values():
            machine.settings, machine.needs_address = Settings(margins, check), True
            if margins.fences:
                machine.watchdog.start()
            machine.elect()
            world.run(1)
        assert world.running() == ["node1"]
        return world

    return three


@pytest.fixture(name="world")
def running_world(make_world) -> World:
    """node1 runs the unit, and node2 and node3 wait, in this order."""
    world = make_world(*NODES)
    for name in NODES:
        world[name].elect()
        world.run(0.5)
    assert world.running() == ["node1"]
    return world


def last_move(world):
    return services.decode(Move(), world.get(f"{SERVICES}{UNIT}"))[:3]


# ---- holds


def held(world):
    return services.decode(Hold(), world.get(f"{HOLDS}{world.unit}") or "")


def hold(world, node):
    lease = world.lease("grant", 60_000).id
    world.put(f"{HOLDS}{world.unit}", services.encode(Hold(node, ASKED, lease)), lease)


def resume(world):
    found = held(world)
    if found.step == ASKED:
        world.lease("revoke", found.lease)
    else:
        world.put(
            f"{HOLDS}{world.unit}", services.encode(found._replace(step=RESUMING)), found.lease
        )


@pytest.fixture(name="world")
def held_world(three):
    """node1 runs the unit in maintenance mode."""
    world = three()
    hold(world, "node1")
    world.run(3)
    assert held(world).step == SAVED
    return world


def seeds(usual, quick=0, in_ci=2):
    """Return the seeds of a test. `make test` runs the first `quick`, and CI the first `in_ci`,
    which must cover all setups if the test chooses its setup by the seed."""
    total = int(os.environ.get("ELECTION_SEEDS", usual))
    in_ci = max(quick, min(total, in_ci))
    long, release = pytest.mark.long, pytest.mark.release
    return [
        *range(quick),
        *(pytest.param(seed, marks=long) for seed in range(quick, in_ci)),
        *(pytest.param(seed, marks=[long, release]) for seed in range(in_ci, total)),
    ]


# ---- observations and other actions


def report(world, node):
    lease = next(each.lease for each in world.queue() if each.node == node)
    return agents.decode(world.get(report_of(UNIT, lease)) or "")


def prefer(world, *nodes, after_s=0):
    world.put(f"{PREFERENCES}{world.unit}", preferences.encode(Preference(nodes, after_s * 1000)))


def findings(world):
    return {each.code: each for each in world.do(world.nodes.findings)}


def seconds_until(world, is_done, limit_s):
    began = world.now
    while not is_done():
        assert world.now < began + limit_s
        world.run(0.25)
    return world.now - began


def starts(world):
    return sum(each.starts for each in world.machines.values())


def status(world, node):
    return QueueStatus.of(world.states()[node])

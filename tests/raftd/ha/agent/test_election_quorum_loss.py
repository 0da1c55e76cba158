"""After a loss of the quorum, the set does not wait for the lease of a host that is still off."""

from __future__ import annotations

import random

import pytest

from tests.raftd.ha.agent.elections import World, make_world
from tests.raftd.ha.agent.steps import running_world, seconds_until, seeds

__all__ = ["make_world", "running_world"]


@pytest.mark.parametrize("seed", seeds(12))
def test_the_set_runs_soon_after_the_quorum_has_returned(world: World, seed: int) -> None:
    chance = random.Random(seed)
    world.run(chance.uniform(0, 3))
    returning, dead = chance.sample(["node2", "node3"], 2)
    away_s = chance.uniform(20, 60)
    for name, seconds in ((returning, away_s), (dead, 999)):
        world.nodes.restart(name, seconds, is_planned=False)
        world[name].kill_elect(restart=False)
        world[name].files.reboot()
    world.run(away_s)
    assert world.running() == []

    if chance.random() < 0.5:
        world.run(chance.uniform(0, 3))
        world[returning].elect()
    seconds_until(world, world.running, 12)
    world.run(60)
    assert world.running() == ["node1"]
    assert world["node1"].starts == 2

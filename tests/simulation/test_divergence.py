"""Simulated nodes compare their hashes, and detect that one node's state has diverged."""

from __future__ import annotations

import msgspec
import pytest

from tests.simulation.simulator.plan import plan
from tests.simulation.simulator.world import World

SEEDS = range(3000, 3012)


@pytest.mark.long
def test_the_nodes_detect_a_diverged_state() -> None:
    """pitfalls 27, 90, 91: the simulation's own comparisons of states are disabled here."""
    assert any("diverged from the cluster's" in _spoiled(seed) for seed in SEEDS)


def _spoiled(seed: int) -> str:
    """How a run ends in which one node's state loses everything, half-way."""
    chosen = msgspec.structs.replace(plan(seed), check_interval=0.5, rates={})
    world = World(chosen)

    def spoil() -> None:
        machine = next(iter(world.nodes.values())).machine
        if machine is not None:
            machine._cursor.execute("DELETE FROM items")

    for judge in ("applied", "acknowledged"):
        setattr(world.outcomes, judge, lambda *_: None)
    world.at_start.append(lambda: world.after(world.plan.duration / 2, spoil))
    return world.run().text

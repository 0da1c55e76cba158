"""Some seeds of simulation.py. To run thousands, see there."""

from __future__ import annotations

import pytest

from tests.raftd.raft.simulation import run_seed


@pytest.mark.parametrize("seed", range(60))
def test_random_faults_violate_no_property(seed: int) -> None:
    """At every step, the properties of Figure 3 hold and reads are linearizable. Once the faults
    stop, everything works again. pitfalls 22, 26, 27, 40, 52, 80, 81, 82, 92, 93, 96"""
    run_seed(seed, steps=400)


def test_random_runs_contain_writes_reads_and_elections() -> None:
    """A simulation in which nothing happens would always pass."""
    simulations = [run_seed(seed, steps=400) for seed in range(0, 60, 3)]
    assert sum(len(simulation.acknowledged) for simulation in simulations) > 60
    assert sum(simulation.reads_answered for simulation in simulations) > 20
    assert sum(simulation.changes for simulation in simulations) > 8
    terms = [len(s.network.invariants.history.leaders) for s in simulations]
    assert max(terms) > 2


def test_the_same_seed_is_the_same_run() -> None:
    one, other = (run_seed(7, steps=300) for _ in range(2))
    assert [node.applied for node in one.network.up] == [node.applied for node in other.network.up]
    assert one.network.now == other.network.now

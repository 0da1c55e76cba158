"""A bounded number of seeds; `make simulate SEEDS=...` runs more."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from collections import Counter

import pytest

from tests.simulation import cli, mutations
from tests.simulation.campaign import known_run, one_line, run_seed
from tests.simulation.simulator.plan import FAULTS, plan
from tests.simulation.simulator.stage import play
from tests.simulation.simulator.world import World
from tests.simulation.stories import node as stories

pytestmark = pytest.mark.xdist_group("simulation")  # one process counts the faults of all seeds
BATCH = 2
BATCHES = 18


@pytest.mark.parametrize(
    "batch", [0, *(pytest.param(n, marks=pytest.mark.long) for n in range(1, BATCHES))]
)
def test_random_faults_violate_no_property(batch: int) -> None:
    """Everything that may happen to a cluster, and what must hold at every step (see checker.py).

    Pitfalls 1, 2, 3, 4, 5, 6, 7, 23, 25, 26, 27, 31, 38, 40, 43, 44, 48, 49, 50, 51, 52, 54, 64,
    65, 66, 67, 68, 69, 70, 78, 79, 80, 81, 82, 85, 86, 88, 91, 92, 93. mutations.py shows that
    these are found.
    """
    for seed in range(batch * BATCH, (batch + 1) * BATCH):
        result = known_run(seed)
        assert not result.property, one_line(result)


@pytest.mark.long
@pytest.mark.parametrize("name", stories.ALL)
def test_stories(name: str) -> None:
    result = play(stories.ALL[name]).run()
    assert not result.property, f"{result.property}: {result.text}"


@pytest.mark.long
def test_every_kind_of_fault_has_happened() -> None:
    """Otherwise, the seeds above would test less than they claim."""
    faults = Counter()
    for seed in range(BATCH * BATCHES):
        faults.update(known_run(seed).faults)
    missing = [fault for fault in (*FAULTS, "membership", "false exit") if not faults[fault]]
    assert not missing
    for situation in (
        "entries truncated",
        "two leaders at once",
        "snapshot installed",
        "batch forwarded again",
        "batches overlap",
        "follower commits first",
        "command in another entry again",
        "outcome found in the log",
        "safe to stop: stopped a lagging voter",
        "safe to stop: a voter needed a snapshot",
    ):
        assert faults[situation], f"no seed comes to: {situation}"


@pytest.mark.system
def test_the_same_seed_produces_the_same_run() -> None:
    """This also holds in another interpreter, in which sets have another order."""
    seeds = (1001, 1002, 1003)
    here = [run_seed(seed).digest for seed in seeds]
    assert run_seed(seeds[0]).digest == here[0]
    assert len(set(here)) == len(here)
    program = (
        "import sys; from tests.simulation.campaign import run_seed;"
        "print(*[run_seed(int(seed)).digest for seed in sys.argv[1:]])"
    )
    there = subprocess.run(
        [sys.executable, "-c", program, *map(str, seeds)],
        env={**os.environ, "PYTHONHASHSEED": "12345"},
        stdout=subprocess.PIPE,
        check=True,
        text=True,
        timeout=120,
    )
    assert there.stdout.split() == here


@pytest.mark.long
def test_a_failure_prints_its_seed_and_its_trace(capsys: pytest.CaptureFixture[str]) -> None:
    assert cli.main(["0", "--mutation", "majority-off-by-one", "--last", "20"]) == 1
    story = capsys.readouterr().out
    violated = re.search("VIOLATION of (.+?):", story)
    assert violated is not None
    assert f"seed 0 violates {violated[1]!r}" in story
    assert "python -m tests.simulation 0" in story
    assert "became leader in term " in story


@pytest.mark.long
def test_a_reverted_mutation_does_not_affect_later_runs() -> None:
    clean = World(plan(3)).run().digest
    for bug in mutations.every():
        with mutations.applied(bug):
            pass
    assert World(plan(3)).run().digest == clean

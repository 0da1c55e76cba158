"""A voter that keeps crashing neither blocks a failover nor costs a live holder its lease."""

import os

import pytest

from tests.simulation.simulator.stage import play
from tests.simulation.stories import crashes as stories

pytestmark = pytest.mark.long
SEEDS = int(os.environ.get("CRASH_SEEDS", "18"))


@pytest.mark.parametrize(
    "seed", [pytest.param(n, marks=pytest.mark.release) if n > 6 else n for n in range(1, SEEDS)]
)
def test_a_failover_stays_within_its_bound(seed):
    result = play(stories.failover_under_random_crashes, seed).run()
    assert not result.property, f"{result.property}: {result.text}"


@pytest.mark.parametrize("seed", range(1, SEEDS // 3))
def test_a_live_holder_keeps_its_lease(seed):
    result = play(stories.holder_renews_at_a_crashing_voter, seed).run()
    assert not result.property, f"{result.property}: {result.text}"

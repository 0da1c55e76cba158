"""With bit errors in both the log and the state, the last right copy of a value survives."""

import os

import pytest

from tests.simulation.scenarios import wrong_values

pytestmark = pytest.mark.long
SEEDS = int(os.environ.get("REPAIR_SEEDS", "14"))


@pytest.mark.parametrize("seed", range(SEEDS))
def test_neither_a_repair_nor_its_advice_loses_a_value(seed):
    result = wrong_values.run(seed)
    assert not result.property, f"{result.property}: {result.text}"

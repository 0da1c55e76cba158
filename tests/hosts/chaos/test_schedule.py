"""Even a short chaos test includes every action in TROUBLES."""

from itertools import islice

import pytest

from tests.hosts.chaos.actions import ACTIONS
from tests.hosts.chaos.actions.troubles import TROUBLES
from tests.hosts.chaos.schedule import rounds


@pytest.mark.parametrize("seed", range(5))
def test_two_of_five_rounds_have_a_trouble_and_each_trouble_comes_early(seed):
    hands = islice(rounds(seed, [*ACTIONS]), 25)
    met = [name for (name,) in (hand for hand in hands if TROUBLES.keys() & hand)]
    assert sorted(met) == sorted(TROUBLES)
    assert {TROUBLES[name] for name in met[:5]} == set(TROUBLES.values())


def test_the_round_of_continuous_integration_is_short():
    assert next(rounds(22, [*ACTIONS])) == ["poweroff", "power-cut-of-all"]

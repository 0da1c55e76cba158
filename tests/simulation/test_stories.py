"""No story violates a property. test_simulation.py and test_keys.py play their own stories."""

import pytest

from tests.simulation import discovery
from tests.simulation.simulator.stage import play
from tests.simulation.stories import keys as stories_keys
from tests.simulation.stories import node as stories

STORIES = discovery.stories(without=(stories, stories_keys))


@pytest.mark.long
@pytest.mark.parametrize("name", STORIES)
def test_stories(name):
    result = play(STORIES[name]).run()
    assert not result.property, f"{result.property}: {result.text}"


@pytest.mark.long
@pytest.mark.parametrize("seed", range(1, 9))
def test_a_voter_that_makes_no_calls_renews_leases_after_random_restarts(seed):
    result = play(STORIES["restarted-voter-makes-no-calls"], seed).run()
    assert not result.property, f"{result.property}: {result.text}"

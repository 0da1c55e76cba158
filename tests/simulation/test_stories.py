"""The stories about the store and about pacing break no promise."""

import pytest

from tests.simulation import stories_pacing, stories_store
from tests.simulation.stage import play

STORIES = stories_store.ALL | stories_pacing.ALL


@pytest.mark.parametrize("name", STORIES)
def test_stories(name):
    result = play(STORIES[name]).run()
    assert not result.property, f"{result.property}: {result.text}"

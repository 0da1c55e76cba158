"""The stories about the store, pacing, promises and a healthy majority break no promise."""

import pytest

from tests.simulation import stories_majority, stories_pacing, stories_promises, stories_store
from tests.simulation.stage import play

STORIES = stories_store.ALL | stories_pacing.ALL | stories_promises.ALL | stories_majority.ALL


def _marked(name):
    return pytest.param(name, marks=[pytest.mark.long] if name in stories_majority.ALL else [])


@pytest.mark.parametrize("name", [*map(_marked, STORIES)])
def test_stories(name):
    result = play(STORIES[name]).run()
    assert not result.property, f"{result.property}: {result.text}"

"""No story violates a property. test_simulation.py and test_keys.py play their own stories."""

import pytest

from tests.simulation import (
    discovery,
    stories,
    stories_keys,
    stories_pacing,
    stories_promises,
    stories_store,
)
from tests.simulation.stage import play

STORIES = discovery.stories(without=(stories, stories_keys))
_SHORT = stories_store.ALL | stories_pacing.ALL | stories_promises.ALL


def _marked(name):
    return pytest.param(name, marks=[] if name in _SHORT else [pytest.mark.long])


@pytest.mark.parametrize("name", [*map(_marked, STORIES)])
def test_stories(name):
    result = play(STORIES[name]).run()
    assert not result.property, f"{result.property}: {result.text}"

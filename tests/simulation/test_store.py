"""The stories about the store break no promise."""

import pytest

from tests.simulation import stories_store
from tests.simulation.stage import play


@pytest.mark.parametrize("name", stories_store.ALL)
def test_stories(name):
    result = play(stories_store.ALL[name]).run()
    assert not result.property, f"{result.property}: {result.text}"

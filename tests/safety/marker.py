"""A pytest plugin that adds the marker `safety` to the test of each rule."""

import pytest

from tests.safety.rules import TESTS

SAFETY_TESTS = pytest.StashKey[dict[str, pytest.Item]]()
"""The marked tests by their ids, including those that are deselected afterwards."""


def pytest_configure(config: pytest.Config) -> None:
    config.stash[SAFETY_TESTS] = {}


def pytest_itemcollected(item: pytest.Item) -> None:
    """Mark the test before -m selects by marker."""
    if item.nodeid in TESTS:
        item.add_marker(pytest.mark.safety)
        item.config.stash[SAFETY_TESTS][item.nodeid] = item

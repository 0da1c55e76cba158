"""Deliberate bugs are caught: so the simulation can find bugs of these kinds."""

from __future__ import annotations

import pytest

from tests.simulation import mutations
from tests.simulation.mutations import Mutation

pytestmark = pytest.mark.xdist_group("simulation")  # seeds without a bug are run once for all tests
KNOWN = [bug for bug in mutations.every() if bug.story or bug.name in mutations.known_seeds()]
"""The others need too rare a coincidence; `make simulate MUTATIONS=1` looks for one."""


@pytest.mark.long
@pytest.mark.parametrize("bug", KNOWN, ids=lambda bug: bug.name)
def test_it_is_caught(bug: Mutation) -> None:
    """By the seed written down for it, or within so many others."""
    caught = mutations.hunt(bug)
    assert caught is not None, f"{mutations.LIMIT} seeds do not notice: {bug.text}"


def test_there_are_enough() -> None:
    assert len(KNOWN) >= 75

"""Deliberate bugs are caught: so the simulation can find bugs of these kinds."""

from __future__ import annotations

import pytest

from tests.simulation import mutations
from tests.simulation.mutations import Mutation

pytestmark = pytest.mark.xdist_group("simulation")  # seeds without a bug are run once for all tests


@pytest.mark.long
@pytest.mark.parametrize("bug", mutations.every(), ids=lambda bug: bug.name)
def test_the_simulation_catches_each_mutation(bug: Mutation) -> None:
    """By the seed written down for it, or within so many others."""
    caught = mutations.hunt(bug)
    assert caught is not None, f"{mutations.LIMIT} seeds do not notice: {bug.text}"


def test_each_mutation_has_a_story_or_a_known_seed() -> None:
    """`python -m tests.simulation --mutations --afresh` finds seeds."""
    assert {bug.name for bug in mutations.every() if not bug.story} == set(mutations.known_seeds())

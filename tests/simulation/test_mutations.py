"""The simulation catches deliberate bugs, which shows that it can find real bugs of these kinds."""

from __future__ import annotations

import pytest

from tests.simulation import mutations
from tests.simulation.mutations import Mutation

pytestmark = pytest.mark.xdist_group("simulation")  # seeds without a bug are run once for all tests


@pytest.mark.long
@pytest.mark.parametrize(
    "bug",
    [
        pytest.param(bug, id=bug.name, marks=() if bug.story else pytest.mark.release)
        for bug in mutations.every()
    ],
)
def test_the_simulation_catches_each_mutation(bug: Mutation) -> None:
    """A mutation without a story must fail its known seed, or one of a few other seeds."""
    caught = mutations.hunt(bug)
    assert caught is not None, f"{mutations.LIMIT} seeds do not notice: {bug.text}"


def test_each_mutation_has_a_story_or_a_known_seed() -> None:
    """`python -m tests.simulation --mutations --afresh` finds seeds."""
    assert {bug.name for bug in mutations.every() if not bug.story} == set(mutations.known_seeds())

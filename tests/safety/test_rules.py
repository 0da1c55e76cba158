"""The safety rules stay consistent with ARCHITECTURE.md, the tests and the source."""

import ast
import re

import pytest

from tests.safety.marker import SAFETY_TESTS
from tests.safety.rules import RULES, TESTS
from tests.simulation import mutations
from tests.support.paths import REPOSITORY


def test_each_invariant_of_the_architecture_has_a_rule():
    section = (REPOSITORY / "ARCHITECTURE.md").read_text().partition("\n## Invariants\n")[2]
    section = section.partition("\n## ")[0]
    items = [" ".join(each.split()) for each in re.findall(r"(?m)^- (.+(?:\n  .+)*)", section)]
    quotations = [rule.rule for name, rule in RULES.items() if name.startswith("invariants/")]
    for item in items:
        assert any(each in item for each in quotations), f"invariants.toml lacks: {item}"
    for each in quotations:
        assert sum(each in item for item in items) == 1, f"not exactly one invariant has: {each}"


def test_each_listed_test_exists_and_is_deterministic(pytestconfig):
    if pytestconfig.args != ["tests"] or pytestconfig.getoption("lf", False):
        pytest.skip("only some of the tests were collected")
    found = pytestconfig.stash[SAFETY_TESTS]
    assert sorted(TESTS - found.keys()) == []
    for item in found.values():
        markers = {each.name for each in item.iter_markers()}
        assert markers & {"safety", "system", "skip", "skipif", "xfail"} == {"safety"}, item.nodeid


def test_make_test_selects_the_listed_tests():
    assert "\nSHORT := safety or " in (REPOSITORY / "Makefile").read_text()


@pytest.mark.parametrize("name", RULES)
def test_the_mutation_still_applies(name):
    rule = RULES[name]
    assert bool(rule.simulation) != bool(rule.file)
    if rule.simulation:
        with mutations.applied(mutations.find(rule.simulation)):
            return
    source = rule.mutated_source(REPOSITORY)
    if rule.file.endswith(".py"):
        ast.parse(source)

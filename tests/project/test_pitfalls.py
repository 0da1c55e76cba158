"""PITFALLS.md lists faults of other consensus systems: each is covered here, or cannot happen here.

A test says in its docstring which of them it would catch, as in "pitfall 25" or "pitfalls 40 and
41". The end of the page says why some cannot happen.
"""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path

from tests.support.paths import REPOSITORY

TESTS = REPOSITORY / "tests"
FAULTS, _, IMPOSSIBLE = (
    (TESTS / "PITFALLS.md").read_text().partition("\n## What cannot happen here")
)
_NUMBERS = re.compile(r"[Pp]itfalls?\s+(\d+(?:(?:,\s*|\s+and\s+|,\s*and\s+)\d+)*)")


def _docstrings() -> Iterator[tuple[str, str]]:
    """Yield the name and docstring of the tests and test modules in files that cite a pitfall."""
    for path in sorted(TESTS.rglob("*.py")):
        if not _NUMBERS.search(source := path.read_text()):
            continue  # parsing all files would take seconds
        module = ast.parse(source)
        name = str(path.relative_to(TESTS))
        if path.name.startswith("test_") and path != Path(__file__):
            yield name, ast.get_docstring(module) or ""
        for node in ast.walk(module):
            if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and node.name.startswith(
                "test_"
            ):
                yield f"{name}::{node.name}", ast.get_docstring(node) or ""


def _numbers(text: str) -> set[int]:
    return {int(each) for found in _NUMBERS.findall(text) for each in re.findall(r"\d+", found)}


@cache
def _covered() -> dict[int, list[str]]:
    """Return the names of the tests that cover each number."""
    covered: dict[int, list[str]] = {}
    for name, text in _docstrings():
        for number in _numbers(text):
            covered.setdefault(number, []).append(name)
    return covered


def _listed(section: str) -> list[int]:
    """The numbers before the colons: "- 83, 84: there are no leases"."""
    lists = re.findall(r"^- (\d+(?:, \d+)*): \S", section, flags=re.MULTILINE)
    return [int(each) for found in lists for each in found.split(", ")]


def test_every_pitfall_is_covered_or_cannot_happen() -> None:
    missing = set(_listed(FAULTS)) - _covered().keys() - set(_listed(IMPOSSIBLE))
    assert not missing, f"neither a test's docstring nor the end of PITFALLS.md has {missing}"


def test_every_number_in_a_docstring_is_in_the_list() -> None:
    unknown = {
        number: where for number, where in _covered().items() if number not in _listed(FAULTS)
    }
    assert not unknown
    assert set(_listed(IMPOSSIBLE)) <= set(_listed(FAULTS))


def test_the_list_has_each_number_once() -> None:
    assert sorted(_listed(FAULTS)) == list(range(1, len(_listed(FAULTS)) + 1))


def test_numbers_are_found_in_lists_and_over_line_ends() -> None:
    assert _numbers("pitfall 7, 9; and 10 times pitfalls 40 and\n 41, and 42") == {7, 9, 40, 41, 42}

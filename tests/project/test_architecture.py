"""The guides for contributors refer only to files and functions that exist."""

import re
from importlib import import_module
from operator import attrgetter

import pytest

from tests.support.paths import REPOSITORY

TRACES = "docs/design/traces.md"
PAGES = ("ARCHITECTURE.md", "CONTRIBUTING.md", TRACES)


@pytest.mark.parametrize("page", [*PAGES, "tests/README.md", "docs/design/releasing.md"])
def test_each_source_file_exists(page):
    paths = re.findall(r"`(\w+/[\w/]+\.py)`", (REPOSITORY / page).read_text())
    assert paths
    for path in paths:
        assert (REPOSITORY / path).exists() or (REPOSITORY / "raftd" / path).exists(), path


@pytest.mark.parametrize("page", PAGES)
def test_each_name_is_in_the_file_that_follows_it(page):
    names = re.findall(r"`([\w.]+)`\s\(`([\w/]+)\.py`\)", (REPOSITORY / page).read_text())
    assert names
    for name, path in names:
        module = path if (REPOSITORY / f"{path}.py").exists() else f"raftd/{path}"
        source = (REPOSITORY / f"{module}.py").read_text()
        assert set(name.split(".")) <= set(re.findall(r"\w+", source)), (name, path)


def test_each_step_of_a_write_and_of_a_failover_exists():
    text = (REPOSITORY / TRACES).read_text()
    steps = re.findall(r"(?m)^\| `([\w.]+)` \| `([\w/]+)\.py` \|", text)
    assert len(steps) > 40
    for function, path in steps:
        assert callable(attrgetter(function)(import_module(f"raftd.{path.replace('/', '.')}")))

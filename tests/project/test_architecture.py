"""The guides for contributors refer only to files and functions that exist."""

import re
from importlib import import_module
from operator import attrgetter

import pytest

from tests.support.paths import REPOSITORY


@pytest.mark.parametrize("page", ["ARCHITECTURE.md", "CONTRIBUTING.md", "docs/design/releasing.md"])
def test_each_source_file_exists(page):
    paths = re.findall(r"`(\w+/[\w/]+\.py)`", (REPOSITORY / page).read_text())
    assert paths
    for path in paths:
        assert (REPOSITORY / path).exists() or (REPOSITORY / "raftd" / path).exists(), path


def test_each_step_of_a_write_and_of_a_failover_exists():
    text = (REPOSITORY / "ARCHITECTURE.md").read_text()
    steps = re.findall(r"(?m)^\| `([\w.]+)` \| `([\w/]+)\.py` \|", text)
    assert len(steps) > 50
    for function, path in steps:
        assert callable(attrgetter(function)(import_module(f"raftd.{path.replace('/', '.')}")))

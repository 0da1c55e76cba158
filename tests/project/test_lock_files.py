"""The lock files pin all dependencies, and agree on their versions."""

from __future__ import annotations

import re
import runpy
import tomllib

import pytest
from packaging.version import Version

from tests.project.lock_files import BENCH, BUILD, DEVELOP, PACKAGING, RUN, pins
from tests.support.paths import REPOSITORY


def names(requirements: list[str]) -> set[str]:
    return {re.split(r"[<>=!~\[ ;]", requirement)[0] for requirement in requirements}


def test_the_lock_files_agree_and_have_all_dependencies() -> None:
    project = tomllib.loads((REPOSITORY / "pyproject.toml").read_text())["project"]
    assert names(project["dependencies"]) <= pins(RUN).keys()
    assert names(project["optional-dependencies"]["dev"]) <= pins(DEVELOP).keys()
    assert pins(RUN).items() <= pins(DEVELOP).items(), "developers run what users run"
    assert pins(BUILD).items() <= pins(DEVELOP).items()
    assert pins(BUILD).keys() == {"pip", "setuptools"}


def test_each_runtime_dependency_has_a_lower_bound_that_the_lock_files_satisfy() -> None:
    project = tomllib.loads((REPOSITORY / "pyproject.toml").read_text())["project"]
    lower_bounds = runpy.run_path(str(PACKAGING / "lower_bounds.py"))["lower_bounds"]
    bounds = lower_bounds(project["dependencies"])
    for versions in map(pins, (RUN, DEVELOP)):
        for name, bound in bounds.items():
            assert Version(versions[name]) >= Version(bound), name
    with pytest.raises(ValueError, match="needs a lower bound"):
        lower_bounds(["trio"])


def test_the_tools_of_the_manual_change_no_other_version() -> None:
    docs = pins("requirements-docs.txt")
    for other in map(pins, (BUILD, DEVELOP, BENCH)):
        assert docs | other == other | docs


def test_the_dependencies_of_the_benchmarks_change_no_other_version() -> None:
    wanted = re.findall(
        r"^[a-z].*", (PACKAGING / "requirements-bench.in").read_text(), re.MULTILINE
    )
    bench, developers = pins(BENCH), pins(DEVELOP)
    assert names(wanted) <= bench.keys()
    assert names(wanted).isdisjoint(developers), "nobody else installs them"
    shared = bench.keys() & developers.keys()
    assert {name: bench[name] for name in shared} == {name: developers[name] for name in shared}

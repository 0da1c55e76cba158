"""Finds the quick tests that execute a line, from one run of all of them with coverage.py."""

import hashlib
import os
import shutil
from pathlib import Path
from xml.etree import ElementTree

import coverage

from tests.safety.tree import run_python

QUICK = ("-m", "safety or not (system or long)", "--ignore=tests/hosts", "--ignore=tests/project")
"""The deterministic tests of `make test` that execute raftd's code."""


class Coverage:
    """The lines and the duration of each quick test, saved until a Python file changes."""

    def __init__(self, root: Path, cache: Path) -> None:
        folder = cache / f"coverage-{_digest(root)}"
        if not folder.exists():
            _measure(root, folder)
        self._data = coverage.CoverageData(folder / "lines")
        self._data.read()
        cases = ElementTree.parse(folder / "junit.xml").iter("testcase")
        self._durations = {
            f"{case.get('classname').replace('.', '/')}.py::{case.get('name')}": case.get("time")
            for case in cases
        }

    def tests(self, file: str, lines: range) -> dict[str, float]:
        """Return the tests that execute one of the lines, with their durations in seconds.

        The tests that are most likely to catch a bug in the file come first."""
        contexts = self._data.contexts_by_lineno(file)
        names = {context.rpartition("|")[0] for line in lines for context in contexts.get(line, ())}
        tests = {name: float(self._durations[name]) for name in names - {""}}
        ordered = sorted(tests, key=lambda name: (-_affinity(name, file), tests[name], name))
        return {name: tests[name] for name in ordered}


def _affinity(test: str, file: str) -> int:
    """Count the names that the path of the test's file shares with the path of the source file."""
    test_path = test.partition("::")[0].replace("test_", "")
    return len(set(Path(test_path).parts) & set(Path(file).parts))


def _measure(root: Path, folder: Path) -> None:
    (root / "coverage.ini").write_text("[run]\nsource = raftd,raftctl\nrelative_files = true\n")
    workers = ("-n", str(len(os.sched_getaffinity(0))), "--dist=loadgroup")
    measuring = ("--cov", "--cov-config=coverage.ini", "--cov-context=test", "--cov-report=")
    arguments = ("-m", "pytest", "-q", *workers, *measuring, "--junitxml=junit.xml", *QUICK)
    if run_python(root, *arguments).returncode:
        raise SystemExit("The tests must pass without a mutation.")
    folder.mkdir(parents=True)
    shutil.move(root / ".coverage", folder / "lines")
    shutil.move(root / "junit.xml", folder / "junit.xml")


def _digest(root: Path) -> str:
    digest = hashlib.sha256()
    for path in sorted(root.rglob("*.py")):
        if not path.is_relative_to(root / "tests/safety"):
            digest.update(path.read_bytes())
    return digest.hexdigest()[:12]

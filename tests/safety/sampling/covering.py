"""Finds the quick tests that execute a line, from one run of all of them with coverage.py."""

import hashlib
import os
import subprocess
import sys
from pathlib import Path
from xml.etree import ElementTree

import coverage
import pytest

from tests.safety.sampling.modules import MODULES
from tests.support.paths import REPOSITORY

QUICK = ("-m", "safety or not (system or long)", "--ignore=tests/hosts")
"""Selects the deterministic tests of `make test`."""


class Coverage:
    """The lines and the duration of each quick test, saved until a Python file changes."""

    def __init__(self, cache: Path) -> None:
        folder = cache / f"coverage-{digest()}"
        if not (folder / "complete").exists():
            _measure(folder)
        self._data = coverage.CoverageData(folder / "lines")
        self._data.read()
        self._durations = {
            _dotted(f"{case.get('classname')}.{case.get('name')}"): float(case.get("time"))
            for case in ElementTree.parse(folder / "junit.xml").iter("testcase")
        }

    def tests(self, file: str, lines: range) -> dict[str, float]:
        """Return the tests that execute one of the lines, with their durations in seconds.

        The tests that are most likely to catch a bug in the file come first."""
        contexts = self._data.contexts_by_lineno(file)
        names = {context.rpartition("|")[0] for line in lines for context in contexts.get(line, ())}
        tests = {name: self._durations[_dotted(name)] for name in names - {""}}
        ordered = sorted(tests, key=lambda name: (-_affinity(name, file), tests[name], name))
        return {name: tests[name] for name in ordered}


def _dotted(test: str) -> str:
    """Return a form of the test's name that is the same for pytest's id and for JUnit's name."""
    return test.replace(".py::", ".").replace("::", ".").replace("/", ".")


def _affinity(test: str, file: str) -> int:
    """Count the names that the path of the test's file shares with the path of the source file."""
    test_path = test.partition("::")[0].replace("test_", "")
    return len(set(Path(test_path).parts) & set(Path(file).parts))


def _measure(folder: Path) -> None:
    folder.mkdir(parents=True, exist_ok=True)
    settings = folder / "coverage.ini"
    settings.write_text(
        f"[run]\ninclude = {','.join(MODULES)}\nrelative_files = true\ndata_file = {folder}/lines\n"
    )
    command = [sys.executable, "-m", "pytest", "-q", *QUICK, f"--junitxml={folder}/junit.xml"]
    command += ["-n", str(len(os.sched_getaffinity(0))), "--dist=loadgroup"]
    command += ["--cov", f"--cov-config={settings}", "--cov-context=test", "--cov-report="]
    status = subprocess.run(command, cwd=REPOSITORY, check=False).returncode
    # A failed test does no harm here, because each failure with a mutant is checked without it.
    if status not in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED):
        raise SystemExit(f"Cannot measure the coverage: pytest exited with status {status}.")
    (folder / "complete").touch()


def digest() -> str:
    """Return a hash of the source and the tests."""
    result = hashlib.sha256()
    for folder in ("raftd", "raftctl", "tests"):
        for path in sorted((REPOSITORY / folder).rglob("*.py")):
            result.update(path.read_bytes())
    return result.hexdigest()[:12]
